/// The block device contract tests and shared test fixtures.
@NullMarked
package dev.lockstep.block;

import org.jspecify.annotations.NullMarked;
