package dev.lockstep.block.file;

import java.io.IOException;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// Opens block devices with `O_EXCL`, for commands that overwrite them.
///
/// Linux then rejects a device that is mounted, has a mounted partition, or belongs to LVM, RAID or swap. It also
/// rejects those uses while the device is open. The flag has no effect on other files.
public final class ExclusiveDevices {
    private static final ScopedValue<Boolean> CLAIMS_ON_OPEN = ScopedValue.newInstance();

    private ExclusiveDevices() {}

    /// Runs code that opens an image. Each block device that it opens for writing on this thread is opened
    /// exclusively.
    public static <T extends @Nullable Object, X extends IOException> T claimingOnOpen(
            ScopedValue.CallableOp<T, X> opening) throws X {
        return ScopedValue.where(CLAIMS_ON_OPEN, true).call(opening);
    }

    /// Opens a file or a block device as [#claimingOnOpen] does.
    public static FileDevice open(FileOptions options) throws IOException {
        return claimingOnOpen(() -> FileDevice.open(options));
    }

    /// Returns whether a device or one of its partitions has an exclusive user. The call may block.
    public static boolean isClaimed(Path device) {
        int result = Posix.open(device.toString(), Posix.O_RDONLY | Posix.O_EXCL | Posix.O_CLOEXEC, 0);
        if (result >= 0) {
            int _ = Posix.close(result);
        }
        return Errno.EBUSY.is(result);
    }

    /// Whether the caller runs within [#claimingOnOpen].
    static boolean claimsOnOpen() {
        return CLAIMS_ON_OPEN.isBound();
    }
}
