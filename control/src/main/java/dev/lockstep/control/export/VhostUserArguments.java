package dev.lockstep.control.export;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.export.vhost.DeviceOptions;
import dev.lockstep.export.vhost.DiskSession;
import dev.lockstep.export.vhost.VhostUserServer;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.file.Path;
import java.util.Objects;
import java.util.function.ToIntFunction;
import org.jspecify.annotations.Nullable;

/// The arguments of `block-export-add` for vhost-user-blk.
record VhostUserArguments(
        @Nullable UnixAddress addr,
        @Nullable Long logicalBlockSize,
        @Nullable Long numQueues) {
    /// The serial number of qemu-storage-daemon's exports, from which guests derive device names.
    private static final String SERIAL = "vhost_user_blk";

    /// The address types.
    enum UnixAddressType {
        UNIX,
        FD
    }

    /// The address of a Unix socket.
    record UnixAddress(
            UnixAddressType type,
            @Nullable String path,
            @Nullable String str) {}

    /// Starts the export's server.
    ///
    /// @param named returns the descriptor of a `getfd` name, or -1
    VhostUserServer listen(DiskSession.Source disk, ToIntFunction<String> named) throws IOException {
        if (addr == null) {
            throw new QmpException("Parameter 'addr' is missing");
        }
        DeviceOptions options = new DeviceOptions(
                SERIAL,
                Objects.requireNonNullElse(logicalBlockSize, (long) SECTOR_BYTES),
                Objects.requireNonNullElse(numQueues, 1L));
        boolean unix = addr.type() == UnixAddressType.UNIX;
        String place = unix ? addr.path() : addr.str();
        if (place == null) {
            throw new QmpException("Parameter 'addr.%s' is missing".formatted(unix ? "path" : "str"));
        }
        if ((unix ? addr.str() : addr.path()) != null) {
            throw new QmpException("Parameter 'addr.%s' is unexpected".formatted(unix ? "str" : "path"));
        }
        if (unix) {
            return VhostUserServer.listen(Path.of(place), disk, options);
        }
        int descriptor = named.applyAsInt(place);
        if (descriptor < 0 && !place.matches("[0-9]{1,9}")) {
            throw new QmpException("File descriptor named '%s' has not been found".formatted(place));
        }
        return VhostUserServer.adopt(descriptor < 0 ? Integer.parseInt(place) : descriptor, disk, options);
    }
}
