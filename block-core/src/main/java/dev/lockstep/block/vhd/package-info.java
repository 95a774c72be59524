/// The VHD format of Virtual PC and Hyper-V, which QEMU calls `vpc`. See the "Virtual Hard Disk Image
/// Format Specification".
///
/// Every image ends with a 512-byte footer that gives its type. A fixed image is raw data followed by
/// the footer. A dynamic image has a copy of the footer, a dynamic header, a table of 32-bit sector
/// numbers, and blocks that each start with a sector bitmap. In a differencing image, sectors whose bit
/// is clear are read from the parent.
///
/// **Disk size.** Virtual PC and QEMU derive the size from the CHS geometry, which cannot express every
/// size. All other programs use the footer's size field.
@NullMarked
package dev.lockstep.block.vhd;

import org.jspecify.annotations.NullMarked;
