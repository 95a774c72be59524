/// Tests of disk copying: data integrity, sparseness and failure handling.
@NullMarked
package dev.lockstep.block.copy;

import org.jspecify.annotations.NullMarked;
