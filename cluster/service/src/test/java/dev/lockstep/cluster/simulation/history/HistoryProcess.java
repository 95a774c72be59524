package dev.lockstep.cluster.simulation.history;

import dev.lockstep.cluster.simulation.Scratch;
import dev.lockstep.cluster.simulation.Simulator;
import java.io.BufferedReader;
import java.io.File;
import java.io.IOException;
import java.io.OutputStream;
import java.io.PrintStream;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.lang.management.ManagementFactory;
import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.LongStream;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Runs histories in a JVM of their own, in which nothing but the seed decides their course.
///
/// It prints one line for each: its [Outcome]. The trace of a failed history is left in `target/histories`.
final class HistoryProcess {
    private static final Path TRACES = Path.of("target", "histories");

    private static final String UNTIL_FAILURE = "lockstep.untilFailure";

    /// The virtual time after which a history counts as hung.
    private static final Duration LIMIT = Duration.ofHours(6);

    /// The fewest histories that are worth the warm-up of another JVM.
    private static final int SHARE_MIN = 100;

    /// @param digest the hash of the trace
    /// @param failure empty if the history has passed
    /// @param moves the names of the moves that have succeeded, and with a `-` before it of those that were tried
    record Outcome(long seed, String digest, String failure, List<String> moves) {}

    private HistoryProcess() {}

    /// Runs the histories with consecutive seeds in one JVM for each processor, because a history uses only one.
    static List<Outcome> runInParallel(long first, int count) throws InterruptedException, ExecutionException {
        int share = Math.max(SHARE_MIN, Math.ceilDiv(count, Runtime.getRuntime().availableProcessors()));
        List<Future<List<Outcome>>> shares = new ArrayList<>();
        try (ExecutorService executor = Executors.newCachedThreadPool()) {
            for (int done = 0; done < count; done += share) {
                long seed = first + done;
                int length = Math.min(share, count - done);
                shares.add(executor.submit(() -> run(seed, length)));
            }
        }
        List<Outcome> outcomes = new ArrayList<>();
        for (Future<List<Outcome>> each : shares) {
            outcomes.addAll(each.get());
        }
        return outcomes;
    }

    /// Runs the histories with consecutive seeds, with this JVM's options.
    static List<Outcome> run(long first, int count) throws IOException, InterruptedException {
        return run(first, count, null);
    }

    /// Runs the histories with consecutive seeds.
    ///
    /// @param faulty a directory of classes that replace the product's. The first failure then ends the run
    static List<Outcome> run(long first, int count, @Nullable Path faulty) throws IOException, InterruptedException {
        List<String> command = new ArrayList<>(
                List.of(Path.of(System.getProperty("java.home"), "bin", "java").toString()));
        command.addAll(ManagementFactory.getRuntimeMXBean().getInputArguments());
        command.addAll(List.of(
                "--add-opens=java.base/java.lang=ALL-UNNAMED",
                "--add-opens=java.base/jdk.internal.misc=ALL-UNNAMED",
                // Otherwise the JVM keeps the threads of all killed processes.
                "-Djdk.trackAllThreads=false",
                // A history has one thread and much short-lived garbage, for which G1's barriers only cost time.
                "-XX:+UseSerialGC",
                "-Xmn512m",
                "-XX:+UseTransparentHugePages",
                "-Dorg.slf4j.simpleLogger.showThreadName=false",
                "-Dorg.slf4j.simpleLogger.showLogName=false",
                "-D%s=%s".formatted(UNTIL_FAILURE, faulty != null),
                "-cp",
                (faulty == null ? "" : faulty + File.pathSeparator) + System.getProperty("java.class.path"),
                HistoryProcess.class.getName()));
        LongStream.range(first, first + count).mapToObj(Long::toString).forEach(command::add);
        Process process = new ProcessBuilder(command).redirectErrorStream(true).start();
        try (BufferedReader output = process.inputReader()) {
            List<String> lines = output.lines().toList();
            List<Outcome> outcomes = lines.stream()
                    .map(line -> line.split("\t", -1))
                    .filter(fields -> fields.length == 4 && fields[0].matches("-?[0-9]+"))
                    .map(fields ->
                            new Outcome(Long.parseLong(fields[0]), fields[1], fields[2], List.of(fields[3].split(","))))
                    .toList();
            if (process.waitFor() != 0 || (faulty == null && outcomes.size() != count)) {
                // An exception would hide the failures of the batch's other JVMs.
                long seed = first + outcomes.size();
                String failure =
                        "seed %d: the simulation has ended early: %s".formatted(seed, String.join("\n", lines));
                return Stream.concat(outcomes.stream(), Stream.of(new Outcome(seed, "", failure, List.of())))
                        .toList();
            }
            return outcomes;
        } finally {
            process.destroyForcibly();
        }
    }

    /// Runs the histories whose seeds are the arguments.
    public static void main(String[] arguments) throws IOException, ReflectiveOperationException {
        // The iteration order of Set.of and Map.copyOf depends on a salt that each JVM draws from the clock.
        Class<?> collections = Class.forName("java.util.ImmutableCollections");
        setConstant(collections, "SALT32L", 0x9e3779b9L);
        setConstant(collections, "REVERSE", true);
        List<String> trace = new ArrayList<>();
        System.setErr(new PrintStream(OutputStream.nullOutputStream(), true, StandardCharsets.UTF_8) {
            @Override
            public void println(@Nullable String line) {
                Simulator.current().log(String.valueOf(line));
            }

            @Override
            public void println(@Nullable Object line) {
                // The services log the exceptions of their background tasks, and continue.
                if (line instanceof RuntimeException || line instanceof Error) {
                    Simulator.current().fail((Throwable) line);
                }
                println(String.valueOf(line));
            }
        });
        for (String argument : arguments) {
            long seed = Long.parseLong(argument);
            trace.clear();
            Set<String> moves = new TreeSet<>();
            String failure = runHistory(seed, trace, moves);
            if (!failure.isEmpty()) {
                Files.write(Files.createDirectories(TRACES).resolve(seed + ".log"), trace);
            }
            System.out.printf(
                    "%d\t%08x\t%s\t%s%n",
                    seed, trace.hashCode(), failure.replaceAll("\\s", " "), String.join(",", moves));
            if (!failure.isEmpty() && Boolean.getBoolean(UNTIL_FAILURE)) {
                return;
            }
        }
    }

    private static String runHistory(long seed, List<String> trace, Set<String> moves) throws IOException {
        try (Scratch scratch = new Scratch()) {
            String directory = scratch.path().toString();
            Simulator.run(seed, line -> trace.add(line.replace(directory, "")), () -> {
                var _ = Simulator.current().after(LIMIT, () -> {
                    throw new AssertionError("the last command has not returned");
                });
                new History(scratch.path()).run(seed, moves);
            });
            return "";
        } catch (AssertionError e) {
            StringWriter stack = new StringWriter();
            e.printStackTrace(new PrintWriter(stack));
            trace.add(stack.toString());
            return String.valueOf(e.getMessage());
        }
    }

    /// Sets a static final field, before any code that reads it has been compiled.
    private static void setConstant(Class<?> owner, String name, Object value) throws ReflectiveOperationException {
        Class<?> type = Class.forName("jdk.internal.misc.Unsafe");
        Object unsafe = type.getMethod("getUnsafe").invoke(null);
        Field field = owner.getDeclaredField(name);
        Method put = value instanceof Long
                ? type.getMethod("putLong", Object.class, long.class, long.class)
                : type.getMethod("putBoolean", Object.class, long.class, boolean.class);
        put.invoke(
                unsafe,
                type.getMethod("staticFieldBase", Field.class).invoke(unsafe, field),
                type.getMethod("staticFieldOffset", Field.class).invoke(unsafe, field),
                value);
    }
}
