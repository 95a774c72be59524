/// The core types of the block layer.
///
/// A [BlockDevice] is an array of bytes that can be read, written, zeroed, discarded and flushed. It declares its
/// [Capabilities], reports block status as [Extent]s, and fails with a [BlockException]. Devices are stacked
/// through a [dev.lockstep.block.graph.Gate], which checks range, alignment and permission, so that a device need
/// not.
///
/// Offsets and lengths are in bytes. Calls block and belong on virtual threads, except for those whose names end in
/// `Now`, which may be called on an event loop.
@NullMarked
package dev.lockstep.block;

import org.jspecify.annotations.NullMarked;
