/// A simulated drive with every fault that the tests inject.
@NullMarked
package dev.lockstep.block.drive;

import org.jspecify.annotations.NullMarked;
