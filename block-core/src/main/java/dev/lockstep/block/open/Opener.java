package dev.lockstep.block.open;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;

/// Reads a driver's options. It opens nothing, so that a whole tree is validated before any node is
/// opened.
@FunctionalInterface
public interface Opener {
    /// Reads the options that the driver supports. The registry rejects all others.
    ///
    /// @throws BlockException if an option is missing or invalid
    Opening read(NodeOptions options) throws BlockException;

    /// The second phase, which opens the device.
    @FunctionalInterface
    interface Opening {
        /// Opens the device. Its children are open and available through [Edge#gate].
        ///
        /// @throws BlockException if it cannot be opened; it then leaves nothing open
        BlockDevice open() throws BlockException;

        /// Returns the URI of a remote device, or an empty string.
        default String address() {
            return "";
        }

        /// Returns an opening with an [#address], which must equal the description of its device.
        static Opening at(String address, Opening opening) {
            return new Opening() {
                @Override
                public BlockDevice open() throws BlockException {
                    return opening.open();
                }

                @Override
                public String address() {
                    return address;
                }
            };
        }
    }
}
