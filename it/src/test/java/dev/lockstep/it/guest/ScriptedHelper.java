package dev.lockstep.it.guest;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.guest.libvirt.GuestHelper;
import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.colo.PairTls;
import dev.lockstep.it.Lockstep;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

/// The root helper for guests behind a socket, as systemd runs it, with a script in place of `virsh`. Its `/etc`,
/// `/run` and `/var` are in its working directory.
public final class ScriptedHelper implements AutoCloseable {
    /// Selects the helper of the working tree instead of a release.
    public static final String CURRENT = "current";

    private static final String SERVER = """
        if [ "$1" = current ]; then cp "$0"/packaging/hooks/* .; else git -C "$0" archive "$1:packaging/hooks" | tar -x; fi
        sed -i -E 's,/(etc|run|var)/,.&,g' guest-*
        touch systemctl
        chmod +x virsh systemctl
        PATH=$PWD:$PATH exec perl -MIO::Socket::UNIX -e '
          $listener = IO::Socket::UNIX->new(Local => "socket", Listen => 1) or die;
          syswrite STDOUT, "ready\\n";
          while (my $client = $listener->accept) {
            next if fork;
            open STDIN, "<&", $client and open STDOUT, ">&", $client and exec "./guest-helper";
          }'
        """;

    private final Path directory;
    private final Process server;

    public ScriptedHelper(Path directory, String release, String virsh) throws IOException {
        this.directory = directory;
        write("virsh", virsh);
        server = new ProcessBuilder(
                        "sh", "-ec", SERVER, Lockstep.ROOT.toAbsolutePath().toString(), release)
                .directory(directory.toFile())
                .redirectErrorStream(true)
                .start();
        assertEquals("ready", server.inputReader().readLine());
    }

    public Libvirt libvirt() {
        return new GuestHelper(
                directory.resolve("socket"),
                new HostRecord("a", "a", "127.0.0.1:1", "127.0.0.1:2", 1, HostRecord.Mode.ACTIVE),
                PairTls.NONE);
    }

    public void write(String file, String text) throws IOException {
        Files.createDirectories(directory.resolve(file).resolveSibling(""));
        Files.writeString(directory.resolve(file), text);
    }

    @Override
    public void close() {
        server.destroy();
    }
}
