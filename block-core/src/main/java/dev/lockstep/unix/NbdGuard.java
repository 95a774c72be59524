package dev.lockstep.unix;

import dev.lockstep.block.posix.Libc;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;

/// A small process that sends one command to the [NbdDriver] if this process ends without closing it.
///
/// A device without a time-out waits forever for the requests that its dead server has received, and their programs
/// cannot be killed. A time-out would also end the requests of a slow disk. The driver's ioctl interface ends them
/// with the server, but also at each suspend of the host, and it cannot reconnect.
public final class NbdGuard implements AutoCloseable {
    private static final int SIGKILL = 9;

    /// Waits for the end of its input, and writes the message in one piece, unless the device has another server by
    /// then. It must not keep the files and the locks that it has inherited.
    private static final String SCRIPT = """
            trap '' HUP INT QUIT TERM
            exec 2>/dev/null
            for file in /proc/self/fd/*; do number=${file##*/}; ((number < 3)) || exec {number}>&-; done
            read -r
            [ "$(<"$1")" = "$2" ] && printf "$3" | dd ibs=512 obs=4096
            """;

    private final Descriptor input;
    private final int process;

    /// Starts the guard of a connected device.
    NbdGuard(int index, byte[] message) throws IOException {
        Path owner = Path.of("/sys/block/nbd%d/pid".formatted(index));
        String bytes = HexFormat.of().withPrefix("\\x").formatHex(message);
        // A session of its own lets it outlive a kill of this process group.
        List<String> command = List.of(
                "setsid",
                "bash",
                "--norc",
                "-c",
                SCRIPT,
                "guard",
                owner.toString(),
                Files.readString(owner).strip(),
                bytes);
        String path = "PATH=" + System.getenv().getOrDefault("PATH", "/usr/bin:/bin");
        Descriptor[] ends = UnixSocket.pair();
        input = ends[0];
        try (Descriptor theirs = ends[1];
                Descriptor driver = NbdDriver.openSocket()) {
            process = Spawner.start(command, List.of(path), Map.of(0, theirs, 1, driver));
        } catch (IOException e) {
            input.close();
            throw e;
        }
    }

    /// Ends the guard without its command.
    @Override
    public void close() {
        if (input.isOpen()) {
            int _ = Libc.call("kill", process, SIGKILL);
            boolean _ = Spawner.awaitExit(process);
            input.close();
        }
    }
}
