/// The job table, and the commands that query, pause, complete and cancel jobs.
@NullMarked
package dev.lockstep.control.job;

import org.jspecify.annotations.NullMarked;
