package dev.lockstep.block.format;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;

/// Prepares a file for a new image.
public final class FreshFile {
    private FreshFile() {}

    /// Durably removes the old contents, so that a crash cannot leave the old header with new tables.
    ///
    /// @param headerBytes the number of bytes to zero if the file cannot be truncated
    /// @return false if the file has a fixed size, so that the rest keeps its old contents
    public static boolean empty(Gate file, long headerBytes) throws BlockException {
        if (file.size() == 0) {
            return true;
        }
        boolean emptied = resized(file, 0);
        if (!emptied) {
            file.zero(0, Math.min(file.size(), headerBytes), WriteFlag.NONE);
        }
        file.flush();
        return emptied;
    }

    /// Grows the file to at least `bytes`, rounded up to its preferred block size.
    ///
    /// @throws BlockException with `NO_SPACE` if its size is fixed and too small
    public static void setLength(Gate device, long bytes) throws BlockException {
        int unit = Math.max(1, device.capabilities().preferredBlockSize());
        if (device.size() < bytes) {
            setLength(device, bytes, Math.ceilDiv(bytes, (long) unit) * unit);
        }
    }

    /// Sets the file's size to `bytes`. A file of fixed size may be larger.
    ///
    /// @throws BlockException with `NO_SPACE` if its size is fixed and too small
    public static void setExactLength(Gate device, long bytes) throws BlockException {
        setLength(device, bytes, bytes);
    }

    /// Returns whether the file is a device or an export, which cannot be emptied by truncation. No request may be
    /// in flight.
    public static boolean hasFixedSize(Gate file) throws BlockException {
        return file.growsWithStaleData() || !resized(file, file.size());
    }

    private static void setLength(Gate device, long needed, long length) throws BlockException {
        if (!resized(device, length) && device.size() < needed) {
            throw new BlockException(
                    Kind.NO_SPACE,
                    "%s: the image needs %d bytes, but the device has only %d and cannot grow"
                            .formatted(device.description(), needed, device.size()));
        }
    }

    /// @return false if the size is fixed
    private static boolean resized(Gate device, long bytes) throws BlockException {
        if (!(device.device() instanceof Resizable)) {
            return false;
        }
        try {
            device.resize(bytes);
            return true;
        } catch (BlockException e) {
            if (e.kind() == Kind.UNSUPPORTED) {
                return false;
            }
            throw e;
        }
    }
}
