package dev.lockstep.it;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// The Debian package, unpacked beside a system that it may use nothing of but its base.
@NeedsPeers
class PackageIT {
    private static final Duration LIMIT = Duration.ofMinutes(8);

    @TempDir
    private Path folder;

    @Test
    void the_package_brings_what_the_program_needs() throws Exception {
        Peer.run(new ProcessBuilder(Lockstep.ROOT.resolve("package").toString()), LIMIT)
                .expectSuccess();
        try (Stream<Path> made = Files.list(Lockstep.ROOT.resolve("dist"))) {
            Path newest = made.filter(file -> file.toString().endsWith(".deb"))
                    .findFirst()
                    .get();
            Peer.run("dpkg-deb", "-x", newest.toString(), folder.toString()).expectSuccess();
        }
        String demo = run("demo");
        assertTrue(demo.contains("nothing was lost that was promised"), demo);
        assertTrue(run("nbd", "--run", "readlink /proc/$PPID/exe", "null-co://").contains("runtime"));
        // Each class that the runtime lacks is looked for in all jars, which slows the start.
        assertFalse(Files.readString(folder.resolve("exceptions")).contains("ClassNotFoundException"));
        Path page = folder.resolve("usr/share/man/man1/lockstep-colo-node.1.gz");
        String manual = Peer.run("gzip", "-dc", page.toString()).output();
        assertTrue(manual.contains("\\-\\-peer\\-monitor"), manual);
        assertEquals(
                0,
                Peer.run("bash", "-n", folder + "/usr/share/bash-completion/completions/lockstep")
                        .exit());
    }

    private String run(String... arguments) {
        List<String> command = Stream.concat(Stream.of(folder + "/usr/bin/lockstep"), Stream.of(arguments))
                .toList();
        ProcessBuilder builder = new ProcessBuilder(command);
        builder.environment().clear();
        builder.environment().putAll(Map.of("PATH", "/usr/bin:/bin", "HOME", folder.toString()));
        if (arguments[0].equals("nbd")) {
            builder.environment().put("LOCKSTEP_JAVA_OPTS", "-Xlog:exceptions:file=" + folder.resolve("exceptions"));
        }
        return Peer.run(builder, Lockstep.RUN_LIMIT).expectSuccess().output();
    }
}
