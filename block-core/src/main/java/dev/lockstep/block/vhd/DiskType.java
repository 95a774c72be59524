package dev.lockstep.block.vhd;

/// The disk type in a VHD footer.
enum DiskType {
    /// Raw data followed by the footer.
    FIXED(2),
    /// A block allocation table and blocks.
    DYNAMIC(3),
    /// A dynamic disk that has a parent.
    DIFFERENCING(4);

    private final int code;

    DiskType(int code) {
        this.code = code;
    }

    /// Returns the value stored in the footer.
    int code() {
        return code;
    }
}
