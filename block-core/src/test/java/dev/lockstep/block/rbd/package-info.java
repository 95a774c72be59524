/// Tests of RBD image name parsing.
@NullMarked
package dev.lockstep.block.rbd;

import org.jspecify.annotations.NullMarked;
