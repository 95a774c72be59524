/// Tests of this package.
@NullMarked
package dev.lockstep.block.clientlib;

import org.jspecify.annotations.NullMarked;
