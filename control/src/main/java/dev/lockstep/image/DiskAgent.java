package dev.lockstep.image;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.block.file.StateDirectories;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.Options;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.qmp.QmpServer;
import java.io.Closeable;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Set;
import java.util.UUID;
import java.util.function.Function;
import java.util.function.Predicate;

/// The object that `--object repagent` defines: it replicates writes on a machine's disks to a hub.
/// The implementation is in a higher module.
public interface DiskAgent extends Closeable {
    /// The QMP event for a change of an agent's state.
    String STATE_CHANGED = "AGENT_STATE_CHANGED";

    /// Follows the name of an image in the default name of its write-intent bitmap.
    String BITMAP_SUFFIX = ".repagent";

    /// Starts to replicate a disk, until the returned device is closed.
    ///
    /// @param volume the disk's name on the hub
    /// @param disk must be written only through the returned device
    /// @param log the file for the write-intent bitmap
    BlockDevice protect(String volume, Gate disk, Path log) throws BlockException;

    /// Starts to replicate a disk that is stored in `image`. If that is a local file and was modified since its last
    /// protection, all of it is compared with the replica.
    default BlockDevice protect(String volume, Gate disk, Path log, Path image) throws BlockException {
        BlockDevice device = protect(volume, disk, log);
        setImageFile(volume, image);
        return device;
    }

    /// Returns the default file for the write-intent bitmap of a volume. That is beside its image, or in the state
    /// directory if the image is not a regular file.
    static Path defaultBitmap(String volume, Path image) throws BlockException {
        if (Files.isRegularFile(image)) {
            return Path.of(image + BITMAP_SUFFIX);
        }
        boolean isDevice = Files.exists(image) && !Files.isDirectory(image);
        String key;
        try {
            key = isDevice ? FileCalls.call(() -> ImageIdentity.of(image)) : image.toString();
        } catch (IOException e) {
            throw new BlockException(
                    BlockException.Kind.IO,
                    "cannot identify %s to find its bitmap: %s. Pass log=FILE".formatted(image, FileErrors.reason(e)),
                    e);
        }
        return StateDirectories.of("agent")
                .getFirst()
                .resolve("%s-%s.repagent".formatted(volume, UUID.nameUUIDFromBytes(key.getBytes(UTF_8))));
    }

    /// Returns the replication status.
    Options status();

    /// Sends [#STATE_CHANGED] to the clients of a monitor from now on.
    default void sendEventsTo(QmpServer monitor) {}

    /// Names the local file that holds a protected volume, so that a failback can check the free space.
    default void setImageFile(String volume, Path image) {}

    /// Sets the test whether a guest uses a device that [#protect] has returned. A failback waits until none does,
    /// so that the guest from before the failover cannot write again. By default, no device counts as used.
    default void watchGuests(Predicate<BlockDevice> hasGuest) {}

    /// Sets the source of the IDs of the local processes that are connected to a device. After a restart of the agent,
    /// such a process counts as a guest until it ends or reconnects.
    default void watchProcesses(Function<BlockDevice, Set<Integer>> processes) {}

    /// Keeps [#close] from recording the files of the disks that are closed by now as unchanged. Other nodes may
    /// have written to them since.
    default void forgetClosedDisks() {}

    @Override
    void close();

    /// A factory for agents.
    @FunctionalInterface
    interface Maker {
        /// The factory of programs that do not replicate; it always fails.
        Maker NONE = (options, _) -> {
            throw options.invalid("only 'lockstep daemon' and 'lockstep agent' can replicate disks to a hub");
        };

        /// Creates and starts an agent.
        ///
        /// @param credentials looks up TLS credentials by ID
        /// @throws IllegalArgumentException if an option is invalid
        DiskAgent start(OptionReader options, Function<String, TlsCredentials> credentials) throws BlockException;
    }
}
