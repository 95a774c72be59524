package dev.lockstep.it.contract;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Host;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/// With one damaged copy, no client gets wrong data or an error, the good copy survives, and the status is true.
///
/// A cell is named `KIND/DAMAGE/PART/ROLE/OPERATION`. Cells that differ only in the operation share their nodes, so
/// repeat a failure with all of them and its seed, as in `-Dlockstep.cells=members_3/rot/data/primary`. The results and
/// the log are in `it/target/contract-*`.
///
/// A cell that cannot hold needs an entry in [Limit], and a row in `docs/guarantees.md`, or in
/// `docs/design/checksums.md` if it needs a second fault.
class RedundancyContractIT {
    @Test
    @NeedsPeers
    @Timeout(value = 1, unit = TimeUnit.HOURS)
    void one_damaged_copy_harms_no_client(@TempDir Path build, @TempDir(factory = MemoryTempDir.class) Path drives)
            throws Exception {
        Path library = build.resolve("faulty-drive.so");
        Host.run("gcc", "-O1", "-shared", "-fPIC", "-o", library.toString(), "rigs/faulty-drive.c");
        Path logs = Files.createTempDirectory(Path.of("target").toAbsolutePath(), "contract-");
        ProcessBuilder builder = new ProcessBuilder(command(drives))
                .redirectOutput(logs.resolve("cells").toFile())
                .redirectError(logs.resolve("log").toFile());
        builder.environment().put("LD_PRELOAD", library.toString());
        builder.environment().put("LOCKSTEP_STATE_DIR", drives.resolve("state").toString());
        Process runner = builder.start();
        try {
            int status = runner.waitFor();
            String failures = Files.readAllLines(logs.resolve("cells")).stream()
                    .filter(line -> !line.startsWith("passed "))
                    .collect(Collectors.joining("\n"));
            assertEquals(0, status, "seed %d, logs in %s%n%s".formatted(Seeds.get(), logs, failures));
        } finally {
            runner.destroyForcibly();
        }
    }

    private static List<String> command(Path drives) {
        List<String> command = new ArrayList<>(List.of(
                System.getProperty("java.home") + "/bin/java",
                "-ea",
                "-da:jdk...",
                "--enable-native-access=ALL-UNNAMED",
                "--sun-misc-unsafe-memory-access=allow",
                "-XX:TieredStopAtLevel=1",
                "-XX:ReservedCodeCacheSize=240m",
                "-XX:+UseSerialGC",
                "-Xmn256m",
                // The process stands for many hosts, whose requests must not starve each other.
                "-Djdk.virtualThreadScheduler.parallelism=8",
                "-Dsun.net.httpserver.nodelay=true"));
        System.getProperties().stringPropertyNames().stream()
                .filter(name -> name.startsWith("lockstep."))
                .forEach(name -> command.add("-D" + name + "=" + System.getProperty(name)));
        command.addAll(List.of(
                "-cp", System.getProperty("java.class.path"), ContractRunner.class.getName(), drives.toString()));
        return command;
    }

    @Test
    @Slow
    void the_guarantees_list_exactly_the_cells_that_cannot_hold() throws IOException {
        for (String page : Stream.of(Limit.values()).map(Limit::page).distinct().toList()) {
            List<String> titles = Files.readAllLines(Path.of("..", page)).stream()
                    .filter(line -> line.startsWith("| **"))
                    .map(line -> line.split("\\*\\*", -1)[1])
                    .toList();
            List<String> expected = Stream.of(Limit.values())
                    .filter(it -> it.page().equals(page))
                    .map(it -> it.title)
                    .toList();
            assertEquals(expected, titles, page);
        }
    }
}
