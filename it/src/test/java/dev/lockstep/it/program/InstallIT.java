package dev.lockstep.it.program;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.it.Host;
import dev.lockstep.it.Hosts;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.regex.Pattern;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Builds the package from a fresh clone of the last commit, runs and upgrades its examples on a [Host], and uses the
/// library in a separate project. [SystemIT] runs the procedures of `docs/install.md`.
@SoakOnly
@NeedsRoot
class InstallIT {
    @TempDir
    private static Path clone;

    @TempDir
    private Path directory;

    @BeforeAll
    static void clone_and_package() throws IOException {
        shell(clone, "git clone -q 'file://%s' .".formatted(Lockstep.ROOT));
        shell(clone, "mkdir -p cli/target/lib; : >cli/target/lib/block-core-0.1.0-SNAPSHOT.jar");
        assertTrue(shell(clone, "./lockstep demo").contains("no acknowledged write was lost"));
        shell(clone, "test ! -e cli/target/lib/block-core-0.1.0-SNAPSHOT.jar");
        shell(clone, blocks("install", "sh").getFirst());
    }

    @Test
    void the_examples_run_as_services_and_outlive_an_upgrade() throws IOException {
        try (Hosts hosts = new Hosts(directory)) {
            Host host = boot(hosts);
            host.run("""
                apt-get install -y ./dist/lockstep_*.deb
                cd /usr/share/doc/lockstep/examples
                cp daemon.conf /etc/lockstep
                echo "qemu:$(printf %064d 7)" >/etc/lockstep/keys.psk
                side() {
                  sed "s/vm1.pair/$1.pair/" pair.conf >/etc/lockstep/$1.conf
                  sed -E "s/ A:/ $2:/; s/ B:/ $3:/; s,lockstep/vm1,lockstep/$1-vm1," vm1.pair >/etc/lockstep/$1.pair
                  runuser -u lockstep -- truncate -s 16M /var/lib/lockstep/$1-vm1.raw
                }
                side a 127.0.0.1 127.0.0.2
                side b 127.0.0.2 127.0.0.1
                systemctl start lockstep@{daemon,a,b}""");
            String a = " --monitor 127.0.0.1:4444 --tls-psk /etc/lockstep/keys.psk";
            String daemon = "lockstep ctl --monitor unix:/run/lockstep/qmp.sock ";
            host.eventually("lockstep colo status" + a);
            host.eventually(daemon + "query-version");
            host.eventually("lockstep colo failover --to latest --force" + a);
            awaitPair(host, a);
            host.run("grep -q /daemon.aot /proc/$(systemctl show -P MainPID lockstep@daemon)/maps");

            // A later release whose files are all unusable for the running processes.
            host.run("""
                dpkg-deb -R dist/lockstep_*.deb later
                sed -i 's/^Version: .*/Version: 99/' later/DEBIAN/control
                find later -name '*.jar' -o -name '*.so' -o -name '*.aot' -o -name modules | xargs truncate -s 0
                dpkg-deb -Znone -b later later.deb
                dpkg -i later.deb
                dpkg-deb -x dist/lockstep_*.deb today""");
            host.run("PATH=/root/today/usr/bin:$PATH\n" + """
                %1$s blockdev-add driver=null-co node-name=disk
                %1$s nbd-server-start addr.type=unix addr.data.path=/run/lockstep/late.sock
                %1$s block-export-add type=nbd id=disk node-name=disk
                lockstep info 'nbd+unix:///disk?socket=/run/lockstep/late.sock'
                lockstep io -f raw -c 'write 0 1M' -c flush 'nbd+unix:///vm1?socket=/run/lockstep/a-vm1.sock'
                lockstep colo verify %2$s
                lockstep colo switchover %2$s
                cmp /var/lib/lockstep/{a,b}-vm1.raw
                systemctl stop lockstep@{daemon,a,b}""".formatted(daemon, a));
            assertEquals("", host.run("systemctl list-units --failed --no-legend 'lockstep@*'"));
            assertEquals("1", host.run("dpkg -i later.deb >&2; ls -d /usr/lib/lockstep/release.* | wc -l"));
        }
    }

    @Test
    void another_project_builds_on_the_library() throws IOException {
        // A separate repository that shares everything except our modules with the user's.
        shell(directory, """
            mkdir -p repository src/{main,test}/java
            for group in ~/.m2/repository/*; do [ "${group##*/}" = dev ] || ln -s "$group" repository; done""");
        String repository = "export MAVEN_OPTS=-Dmaven.repo.local=%s/repository\n".formatted(directory);
        shell(clone, repository + blocks("install", "sh").getLast());
        Files.writeString(directory.resolve("pom.xml"), blocks("install", "xml").getFirst());
        List<String> examples = blocks("library", "java");
        Files.writeString(directory.resolve("src/main/java/Serve.java"), examples.getFirst());
        Files.writeString(
                directory.resolve("src/test/java/ReadTest.java"),
                examples.stream()
                                .filter(code -> code.contains("class ReadTest"))
                                .findFirst()
                                .orElseThrow()
                        + "class ExampleTest { @Test void serves() throws Exception { Serve.main(new String[0]); } }");
        String output = shell(directory, repository + """
            program=example here='%s'
            . "$here/cli/src/build/toolchain.sh"; need_jdk; need_maven
            ls repository/dev/lockstep/nbd-{server,junit}/*/*-{sources,javadoc}.jar
            "$maven" -B test
            rm -r repository""".formatted(clone));
        assertTrue(output.contains("Tests run: 2, Failures: 0") && output.contains("nbd://127.0.0.1:"), output);
    }

    private Host boot(Hosts hosts) throws IOException {
        hosts.up("alpha");
        Host host = hosts.get("alpha");
        shell(clone, "cp -r dist " + host.file("root"));
        assertEquals("", host.run("command -v java || :"));
        return host;
    }

    private static void awaitPair(Host host, String monitor) {
        host.eventually("lockstep colo status --json" + monitor + " | grep '\"state\" *: *\"running\"'");
    }

    /// Returns the code blocks of one language on a page of the manual.
    private static List<String> blocks(String page, String language) throws IOException {
        return Pattern.compile("(?s)```" + language + "\n(.*?)\n```")
                .matcher(Files.readString(Lockstep.ROOT.resolve("docs/" + page + ".md")))
                .results()
                .map(block -> block.group(1))
                .toList();
    }

    private static String shell(Path directory, String commands) {
        ProcessBuilder shell = new ProcessBuilder("bash", "-ec", commands).directory(directory.toFile());
        shell.environment().remove("LOCKSTEP_NO_BUILD");
        // A training in the background could outlive the test.
        shell.environment().put("LOCKSTEP_TRAINING", "off");
        return Peer.run(shell, Duration.ofMinutes(8)).expectSuccess().output();
    }
}
