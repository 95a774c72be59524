/// Tests of the disk encryption primitives, against published test vectors and the JDK.
@NullMarked
package dev.lockstep.block.crypto;

import org.jspecify.annotations.NullMarked;
