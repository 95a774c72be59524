/// In-process tests of the storage daemon's block jobs.
@NullMarked
package dev.lockstep.control.job;

import org.jspecify.annotations.NullMarked;
