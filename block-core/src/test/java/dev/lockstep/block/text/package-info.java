/// Tests of the text file reader.
@NullMarked
package dev.lockstep.block.text;

import org.jspecify.annotations.NullMarked;
