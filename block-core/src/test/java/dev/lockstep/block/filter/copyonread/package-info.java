/// Tests of the `copy-on-read` filter.
@NullMarked
package dev.lockstep.block.filter.copyonread;

import org.jspecify.annotations.NullMarked;
