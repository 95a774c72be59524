/// Tests of Gluster URI parsing.
@NullMarked
package dev.lockstep.block.gluster;

import org.jspecify.annotations.NullMarked;
