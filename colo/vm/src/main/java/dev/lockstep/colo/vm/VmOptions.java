package dev.lockstep.colo.vm;

import dev.lockstep.colo.vm.qemu.QemuCommand;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;

/// The configuration of a [Supervisor].
///
/// @param command QEMU's executable and the user's arguments
/// @param directory where the guest's sockets are created
/// @param checkpointInterval the longest time between two checkpoints
/// @param guestTimeout how long a QEMU or a checkpoint may make no progress
/// @param shutdownTimeout how long a guest has to power off when the supervisor stops
/// @param buffersOutput whether outgoing network frames wait for the next checkpoint
public record VmOptions(
        List<String> command,
        Path directory,
        Duration checkpointInterval,
        Duration guestTimeout,
        Duration shutdownTimeout,
        boolean buffersOutput) {
    /// The limit of a Unix socket's path is 107 bytes, and the longest name in the directory has fewer than 30.
    private static final int DIRECTORY_BYTES_MAX = 77;

    public VmOptions {
        command = List.copyOf(command);
        QemuCommand.check(command);
        if (checkpointInterval.toMillis() < 10 || checkpointInterval.toSeconds() > 3600) {
            throw new IllegalArgumentException("--checkpoint-interval must be between 0.01 and 3600 seconds");
        }
        if (guestTimeout.toSeconds() < 1) {
            throw new IllegalArgumentException("--guest-timeout must be at least 1 second");
        }
        if (directory.toString().getBytes(StandardCharsets.UTF_8).length > DIRECTORY_BYTES_MAX) {
            throw new IllegalArgumentException(
                    "%s is too long a path for Unix sockets; pass a --run-dir of at most %d bytes"
                            .formatted(directory, DIRECTORY_BYTES_MAX));
        }
    }
}
