/// What the supervisor knows about QEMU: its command line, its process, its migration stream and its network output.
///
/// Nothing here depends on the pair.
@NullMarked
package dev.lockstep.colo.vm.qemu;

import org.jspecify.annotations.NullMarked;
