/// The `delay` driver, which adds latency to requests. It is modelled on nbdkit's filter; QEMU has none.
///
/// Requests wait concurrently before they are passed on. The driver is a
/// [dev.lockstep.block.filter.fault.FaultDevice] that only delays. docs/filters.md lists its options.
@NullMarked
package dev.lockstep.block.filter.delay;

import org.jspecify.annotations.NullMarked;
