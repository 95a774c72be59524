package dev.lockstep.export.fuse;

import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.Spawner;
import dev.lockstep.unix.UnixSocket;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/// Mounts and unmounts for an ordinary user, through the setuid program `fusermount3`. It returns the descriptor of
/// `/dev/fuse` over a socket.
final class Fusermount {
    private static final String PROGRAM = "fusermount3";
    private static final int STANDARD_ERROR = 2;
    private static final int OUTPUT_BYTES_MAX = 4096;

    private Fusermount() {}

    /// Mounts a file system, and returns its connection to the kernel.
    static Descriptor mount(Path mountpoint, String options) throws IOException {
        List<Descriptor> received = run("-o", options, "--", mountpoint.toString());
        if (received.isEmpty()) {
            throw new IOException(PROGRAM + " returned no descriptor");
        }
        return received.getFirst();
    }

    /// Detaches a mount, even if it is in use.
    static void unmount(Path mountpoint) throws IOException {
        run("-u", "-z", "--", mountpoint.toString()).forEach(Descriptor::close);
    }

    /// Runs the program, and returns the descriptors that it has sent. Its messages use the same socket.
    private static List<Descriptor> run(String... arguments) throws IOException {
        Descriptor[] ends = UnixSocket.pair();
        try (UnixSocket socket = new UnixSocket(ends[0])) {
            int process;
            try (Descriptor theirs = ends[1]) {
                process = spawn(theirs, arguments);
            }
            List<Descriptor> received = new ArrayList<>();
            StringBuilder output = new StringBuilder();
            ByteBuffer bytes = ByteBuffer.allocate(OUTPUT_BYTES_MAX);
            while (socket.read(bytes.clear(), number -> received.add(new Descriptor(number))) > 0) {
                output.append(StandardCharsets.UTF_8.decode(bytes.flip()));
            }
            if (!Spawner.awaitExit(process) && received.isEmpty()) {
                throw new IOException(output.toString().strip().replace('\n', ' '));
            }
            return received;
        }
    }

    private static int spawn(Descriptor socket, String... arguments) throws IOException {
        try {
            return Spawner.start(
                    Stream.concat(Stream.of(PROGRAM), Stream.of(arguments)).toList(),
                    List.of("_FUSE_COMMFD=" + socket.number()),
                    Map.of(socket.number(), socket, STANDARD_ERROR, socket));
        } catch (IOException e) {
            throw new IOException(e.getMessage() + "; install the package fuse3, or run as root", e);
        }
    }
}
