/// Tests of concatenated devices.
@NullMarked
package dev.lockstep.block.concat;

import org.jspecify.annotations.NullMarked;
