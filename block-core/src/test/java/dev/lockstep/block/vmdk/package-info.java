/// Tests of VMDK-specific behaviour.
@NullMarked
package dev.lockstep.block.vmdk;

import org.jspecify.annotations.NullMarked;
