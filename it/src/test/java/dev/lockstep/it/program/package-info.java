/// Tests of the program as a whole: the launcher, the package, the demos, the manual and monitoring.
@NullMarked
package dev.lockstep.it.program;

import org.jspecify.annotations.NullMarked;
