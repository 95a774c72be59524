package dev.lockstep.export.fuse;

import static java.lang.foreign.ValueLayout.JAVA_INT;
import static java.lang.foreign.ValueLayout.JAVA_LONG;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.Syscall;
import dev.lockstep.unix.UnixSocket;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.LongStream;
import java.util.stream.Stream;

/// Mounts and unmounts for an ordinary user, through the setuid program `fusermount3`. It returns the descriptor of
/// `/dev/fuse` over a socket, which [ProcessBuilder] cannot pass to it.
final class Fusermount {
    private static final String PROGRAM = "fusermount3";
    private static final int STANDARD_ERROR = 2;
    private static final int OUTPUT_BYTES_MAX = 4096;

    /// More than the size of `posix_spawn_file_actions_t`.
    private static final int FILE_ACTIONS_BYTES = 256;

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
        try (UnixSocket socket = new UnixSocket(ends[0]);
                Arena arena = Arena.ofConfined()) {
            int process;
            try (Descriptor theirs = ends[1]) {
                process = spawn(arena, theirs.number(), arguments);
            }
            List<Descriptor> received = new ArrayList<>();
            StringBuilder output = new StringBuilder();
            ByteBuffer bytes = ByteBuffer.allocate(OUTPUT_BYTES_MAX);
            while (socket.read(bytes.clear(), number -> received.add(new Descriptor(number))) > 0) {
                output.append(StandardCharsets.UTF_8.decode(bytes.flip()));
            }
            MemorySegment status = arena.allocate(JAVA_INT);
            long _ = Syscall.ofInt("waitpid").call(process, status.address(), 0);
            if (status.get(JAVA_INT, 0) != 0 && received.isEmpty()) {
                throw new IOException(output.toString().strip().replace('\n', ' '));
            }
            return received;
        }
    }

    private static int spawn(Arena arena, int socket, String... arguments) throws IOException {
        long actions = arena.allocate(FILE_ACTIONS_BYTES, Long.BYTES).address();
        int _ = Libc.call("posix_spawn_file_actions_init", actions);
        // Duplicating a descriptor onto itself clears its close-on-exec flag.
        int _ = Libc.call("posix_spawn_file_actions_adddup2", actions, socket, socket);
        int _ = Libc.call("posix_spawn_file_actions_adddup2", actions, socket, STANDARD_ERROR);
        MemorySegment process = arena.allocate(JAVA_INT);
        int error = Libc.call(
                "posix_spawnp",
                process.address(),
                Libc.text(arena, PROGRAM),
                actions,
                0,
                strings(arena, Stream.concat(Stream.of(PROGRAM), Stream.of(arguments))),
                strings(arena, Stream.of("_FUSE_COMMFD=" + socket)));
        int _ = Libc.call("posix_spawn_file_actions_destroy", actions);
        if (error != 0) {
            throw new IOException("cannot run %s: %s; install the package fuse3, or run as root"
                    .formatted(PROGRAM, Syscall.errorText(-error)));
        }
        return process.get(JAVA_INT, 0);
    }

    /// Returns the address of a null-terminated array of strings.
    private static long strings(Arena arena, Stream<String> texts) {
        LongStream addresses = texts.mapToLong(text -> Libc.text(arena, text));
        return arena.allocateFrom(
                        JAVA_LONG,
                        LongStream.concat(addresses, LongStream.of(0)).toArray())
                .address();
    }
}
