package dev.lockstep.it.runner;

import dev.lockstep.it.runner.Result.Outcome;
import java.io.File;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.IntStream;

/// Runs a job as a process, and measures it.
final class JobProcess {
    /// Runs a command with its output in the file `$0`, and prints the user and system time of all its processes.
    private static final String TIMED = "TIMEFORMAT='%U %S'; time { \"$@\"; } &>\"$0\"";

    private static final String END = "END\t";

    private JobProcess() {}

    /// Runs a job to its end, or kills it after the limit.
    ///
    /// A job that runs alone is charged the CPU time of the whole machine, because the processes of containers and
    /// daemons are not its children.
    static Result run(Job job, boolean alone, Duration limit, Path log) throws IOException, InterruptedException {
        Path file = Files.createFile(Path.of(log + ".outcomes"));
        ProcessBuilder builder = job.command(file).redirectInput(new File("/dev/null"));
        builder.command().addAll(0, List.of("bash", "-c", TIMED, log.toString()));
        long start = System.nanoTime();
        double machineBefore = machineCpuSeconds();
        Process process = builder.start();
        if (!process.waitFor(limit)) {
            process.descendants().forEach(ProcessHandle::destroyForcibly);
            process.toHandle().destroyForcibly();
            Files.writeString(
                    log,
                    "\nThe job was killed after " + limit.toSeconds() + " s.\n",
                    StandardOpenOption.CREATE,
                    StandardOpenOption.APPEND);
        }
        boolean succeeded = process.waitFor() == 0;
        double seconds = (System.nanoTime() - start) / 1e9;
        double cpuSeconds = 0;
        for (String word :
                new String(process.getErrorStream().readAllBytes(), StandardCharsets.UTF_8).split("\\s", -1)) {
            cpuSeconds += word.matches("\\d+[.,]\\d+") ? Double.parseDouble(word.replace(',', '.')) : 0;
        }
        boolean ended = job instanceof Job.Step;
        List<Outcome> outcomes = new ArrayList<>();
        for (String line : Files.readAllLines(file)) {
            if (line.startsWith(END)) {
                ended = true;
                cpuSeconds += Long.parseLong(line.substring(END.length())) / 1e3;
            } else {
                outcomes.add(Outcome.parse(line));
            }
        }
        return new Result(
                job,
                log,
                succeeded && ended,
                outcomes,
                List.of(),
                seconds,
                alone ? machineCpuSeconds() - machineBefore : cpuSeconds);
    }

    /// Returns the CPU time that the machine has used since its boot.
    static double machineCpuSeconds() throws IOException {
        String[] ticks = Files.readAllLines(Path.of("/proc/stat")).getFirst().split(" +", -1);
        // The columns are user, nice, system, idle, iowait, irq and softirq, in hundredths of a second.
        return IntStream.of(1, 2, 3, 6, 7)
                        .mapToLong(column -> Long.parseLong(ticks[column]))
                        .sum()
                / 100.0;
    }
}
