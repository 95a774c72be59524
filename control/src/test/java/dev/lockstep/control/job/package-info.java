/// Tests of the storage daemon, without another process.
@NullMarked
package dev.lockstep.control.job;

import org.jspecify.annotations.NullMarked;
