/// Format probing, and the protection that a probed raw image needs.
///
/// [ImageFormat] detects a format from the first sector. A raw image has no signature, so a guest could write
/// another format's header there and have the disk opened next time with backing files of its choice.
/// [ProbedDevice] rejects such writes. `block.open.FormatGuess` decides when a signature counts.
@NullMarked
package dev.lockstep.block.filter.probe;

import org.jspecify.annotations.NullMarked;
