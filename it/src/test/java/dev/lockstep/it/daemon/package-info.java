/// Tests of the storage daemon, its exports and jobs, the COLO driver and `lockstep disk`.
@NullMarked
package dev.lockstep.it.daemon;

import org.jspecify.annotations.NullMarked;
