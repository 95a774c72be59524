/// Tests of the encryption above the copies of a disk.
@NullMarked
package dev.lockstep.block.encryption;

import org.jspecify.annotations.NullMarked;
