package dev.lockstep.it.program;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Checkout;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Hosts;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/// Runs the unpacked Debian package with nothing but the base system on the path.
@NeedsPeers
class PackageIT {
    /// The demo starts many JVMs, beside the other tests.
    private static final Duration DEMO_LIMIT = Duration.ofMinutes(5);

    @TempDir
    private Path directory;

    /// The limit includes the build of the package, which runs at a low priority.
    @Test
    @Timeout(value = 30, unit = TimeUnit.MINUTES)
    void the_package_is_self_contained() throws Exception {
        Hosts.buildPackage();
        try (Stream<Path> made = Files.list(Lockstep.ROOT.resolve("dist"))) {
            Path newest = made.filter(file -> file.getFileName().toString().startsWith("lockstep_"))
                    .findFirst()
                    .get();
            Peer.run("dpkg-deb", "-x", newest.toString(), directory.toString()).expectSuccess();
            String needed =
                    Peer.run("dpkg-deb", "-f", newest.toString(), "Depends").output();
            assertTrue(needed.contains("libc6 (>= 2."), needed);
        }
        // The package was built with the umask 007.
        String misfits = "find \"$0\"/usr ! -type l \\( -perm /022 -o ! -perm -004 -o -name '*.debuginfo' \\)";
        assertEquals(
                "",
                Peer.run("sh", "-c", misfits, directory.toString())
                        .expectSuccess()
                        .output());
        String demo = run("demo");
        assertTrue(demo.contains("no acknowledged write was lost"), demo);
        ClusterDemoIT.assertReadable(demo);
        assertTrue(run("nbd", "--run", "readlink /proc/$PPID/exe", "null-co://").contains("runtime"));
        assertTrue(run("nbd", "--run", "cat /proc/$PPID/maps", "null-co://").contains("/nbd.aot"));
        // The training tolerates a failure of its cluster.
        Peer.run("grep", "-rqF", "--include=pair.aot", "MemberPromotion$$Lambda", directory.toString())
                .expectSuccess();
        // A class that the runtime lacks is searched for in all jars, which slows start-up.
        assertFalse(Files.readString(directory.resolve("exceptions")).contains("ClassNotFoundException"));
        Path page = directory.resolve("usr/share/man/man1/lockstep-colo-node.1.gz");
        String manual = Peer.run("gzip", "-dc", page.toString()).output();
        assertTrue(manual.contains("\\-\\-peer\\-monitor"), manual);
        assertTrue(
                manual.contains(Lockstep.succeed("--version").split("\\s", -1)[1]), "The page names another release");
        assertFileNamesComplete();
        assertLicensesAreIncluded();
    }

    /// Bash completes file names if the function returns nothing and has set the option `default`.
    private void assertFileNamesComplete() {
        String script = """
            compopt() { [ "$2" != default ] || fallback=$1; }
            source "$0/usr/share/bash-completion/completions/lockstep"
            for COMP_LINE in 'lockstep img info di' 'lockstep agent --disk di' 'lockstep ctl --config di' 'lockstep colo sw'; do
              COMP_WORDS=($COMP_LINE) COMP_POINT=1000 COMPREPLY=() fallback=
              COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
              _lockstep
              echo "${COMPREPLY[*]:-$fallback}"
            done""";
        assertEquals(
                "-o\n-o\n-o\nswitchover\n",
                Peer.run("bash", "-c", script, directory.toString())
                        .expectSuccess()
                        .output());
    }

    private void assertLicensesAreIncluded() throws IOException {
        Path home = directory.resolve("usr/lib/lockstep");
        String notices = Files.readString(home.resolve("THIRD-PARTY.txt"));
        String archive = Peer.run("sh", "-c", "tar -tzf \"$0\"/dist/*.tar.gz", Lockstep.ROOT.toString())
                .expectSuccess()
                .output();
        for (String file :
                List.of("LICENSE", "THIRD-PARTY.txt", "licenses/bouncycastle.txt", "runtime/legal/java.base/LICENSE")) {
            assertTrue(archive.contains("lockstep/" + file + "\n"), file);
        }
        try (Stream<Path> jars = Files.list(home.resolve("cli/target/lib"))) {
            jars.map(jar -> jar.getFileName().toString())
                    .filter(jar -> Checkout.modules().stream()
                            .noneMatch(it -> Files.exists(Checkout.ROOT.resolve(it, "target", jar))))
                    .forEach(jar -> assertTrue(notices.contains(" " + jar.split("-", 2)[0] + "-"), jar));
        }
    }

    private String run(String... arguments) {
        List<String> command = Stream.concat(Stream.of(directory + "/usr/bin/lockstep"), Stream.of(arguments))
                .toList();
        ProcessBuilder builder = new ProcessBuilder(command);
        builder.environment().clear();
        builder.environment().putAll(Map.of("PATH", "/usr/bin:/bin", "HOME", directory.toString()));
        if (arguments[0].equals("nbd")) {
            builder.environment().put("LOCKSTEP_JAVA_OPTS", "-Xlog:exceptions:file=" + directory.resolve("exceptions"));
        }
        return Peer.run(builder, DEMO_LIMIT).expectSuccess().output();
    }
}
