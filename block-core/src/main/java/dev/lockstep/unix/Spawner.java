package dev.lockstep.unix;

import static java.lang.foreign.ValueLayout.JAVA_INT;
import static java.lang.foreign.ValueLayout.JAVA_LONG;

import dev.lockstep.block.posix.Libc;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.util.List;
import java.util.Map;
import java.util.stream.LongStream;

/// Starts programs that need open sockets, which [ProcessBuilder] cannot pass to them.
public final class Spawner {
    /// More than the size of `posix_spawn_file_actions_t`.
    private static final int FILE_ACTIONS_BYTES = 256;

    private Spawner() {}

    /// Starts a program, and returns its process ID for [#awaitExit]. It also inherits the descriptors that lack
    /// `O_CLOEXEC`, as those of the JDK do.
    ///
    /// @param environment all its variables, as `NAME=VALUE`
    /// @param descriptors by the number that each has in the program
    public static int start(List<String> command, List<String> environment, Map<Integer, Descriptor> descriptors)
            throws IOException {
        try (Arena arena = Arena.ofConfined()) {
            long actions = arena.allocate(FILE_ACTIONS_BYTES, Long.BYTES).address();
            int _ = Libc.call("posix_spawn_file_actions_init", actions);
            // Duplicating a descriptor onto itself clears its close-on-exec flag.
            descriptors.forEach((number, source) ->
                    Libc.call("posix_spawn_file_actions_adddup2", actions, source.number(), number));
            MemorySegment process = arena.allocate(JAVA_INT);
            int error = Libc.call(
                    "posix_spawnp",
                    process.address(),
                    Libc.text(arena, command.getFirst()),
                    actions,
                    0,
                    strings(arena, command),
                    strings(arena, environment));
            int _ = Libc.call("posix_spawn_file_actions_destroy", actions);
            long _ = Syscall.check(-error, "cannot run " + command.getFirst());
            return process.get(JAVA_INT, 0);
        }
    }

    /// Waits for the end of a process, and returns whether it has succeeded.
    public static boolean awaitExit(int process) {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment status = arena.allocate(JAVA_INT);
            long _ = Syscall.ofInt("waitpid").call(process, status.address(), 0);
            return status.get(JAVA_INT, 0) == 0;
        }
    }

    /// Returns the address of a null-terminated array of strings.
    private static long strings(Arena arena, List<String> texts) {
        LongStream addresses = texts.stream().mapToLong(text -> Libc.text(arena, text));
        return arena.allocateFrom(
                        JAVA_LONG,
                        LongStream.concat(addresses, LongStream.of(0)).toArray())
                .address();
    }
}
