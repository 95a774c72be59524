package dev.lockstep.it;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Fresh Debian 13 hosts without Java, each under its own systemd: `it/rigs/hosts`.
public record Hosts(Path directory) implements AutoCloseable {
    /// Allows for the first installation of the root file system.
    private static final Duration LIMIT = Duration.ofMinutes(8);

    /// The directory of hosts that outlive the tests, for which `dist/` is used as it is; null if there is none.
    private static final @Nullable String KEPT = System.getProperty("lockstep.hosts");

    /// Builds the package and the archive in `dist/` from the existing jars, once for each build and all JVMs. That
    /// could take both cores, so it has a lower priority than the servers of other tests.
    public static void buildPackage() {
        if (KEPT != null) {
            return;
        }
        String script = """
            mkdir -p dist; exec 9>dist/.lock; flock 9
            if [ -e dist/.stamp ] && compgen -G 'dist/lockstep_*.deb'; then
              newer=$(find cli/target/built.stamp cluster/csi/target/*.jar cli/src/build lockstep package packaging -newer dist/.stamp)
              [ -n "$newer" ] || exit 0
            fi
            renice -n 3 $$; umask 007; rm -f dist/.stamp dist/lockstep[-_]*; touch dist/.started
            %s
            chmod a+r dist/*; mv dist/.started dist/.stamp""".formatted(Guide.read("install").get("./package"));
        Peer.run(shell(script), LIMIT.multipliedBy(2)).expectSuccess();
    }

    /// Boots hosts that have the package in `dist/` and a [CounterGuest] as `guest.qcow2`, both in root's home.
    public static Hosts withPackage(Path temporary, String... names) {
        buildPackage();
        Hosts hosts = new Hosts(KEPT == null ? temporary : Path.of(KEPT));
        try {
            hosts.up(names);
            hosts.build("""
                mkdir -p "$share/dist"; cp dist/*.deb "$share/dist"
                gcc -c -o "$share/guest.o" it/rigs/counting-guest.s
                objcopy -O binary -j .text "$share/guest.o" "$share/guest.raw"
                truncate -s 1M "$share/guest.raw"
                qemu-img convert -f raw -O qcow2 "$share/guest.raw" "$share/guest.qcow2"
                chmod 755 "$share\"""");
            List.of(names).forEach(name -> hosts.get(name).run("ln -sf /share/dist /share/guest.qcow2 ."));
            return hosts;
        } catch (RuntimeException | AssertionError e) {
            hosts.close();
            throw e;
        }
    }

    /// Runs commands in the checkout, with the hosts' shared directory in `$share`.
    public void build(String commands) {
        ProcessBuilder shell = shell(commands);
        shell.environment().put("share", share().toString());
        Peer.run(shell, LIMIT).expectSuccess();
    }

    private static ProcessBuilder shell(String commands) {
        ProcessBuilder shell = new ProcessBuilder("bash", "-ec", commands).directory(Lockstep.ROOT.toFile());
        shell.environment().put("LOCKSTEP_NO_BUILD", "1");
        return shell;
    }

    /// Creates hosts at 10.0.0.11 and the following addresses, unless they exist, and waits until they have booted.
    public void up(String... names) {
        if (!Files.exists(share())) {
            rig("up", names).expectSuccess();
        }
        List.of(names).forEach(name -> get(name).awaitBoot());
    }

    public Host get(String name) {
        return new Host(this, name);
    }

    /// Returns the directory that is `/share` on every host.
    public Path share() {
        return directory.resolve("share");
    }

    public Peer.Result rig(String action, String... arguments) {
        List<String> command =
                new ArrayList<>(List.of(Debian13.RIGS.resolve("hosts").toString(), directory.toString(), action));
        command.addAll(List.of(arguments));
        return Peer.run(new ProcessBuilder(command), action.equals("up") ? LIMIT : Host.TIMEOUT);
    }

    @Override
    public void close() {
        if (KEPT == null) {
            rig("down").expectSuccess();
        }
    }
}
