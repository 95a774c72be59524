/// Shared fixtures for filter tests. [dev.lockstep.block.filter.Tree] opens a filter from options, and
/// [dev.lockstep.block.filter.Script] runs the same operations on Lockstep and qemu-io.
@NullMarked
package dev.lockstep.block.filter;

import org.jspecify.annotations.NullMarked;
