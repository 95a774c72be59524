/// The program behind `./verify`, which runs the build, the static checks and the tests as parallel processes.
///
/// [Plan] turns a tier into [Job]s, with the help of [GateList] and [Soak]. [Scheduler] runs them, and [Report]
/// prints the results. `./verify` compiles this package before the build, so it may use only the JDK.
@NullMarked
package dev.lockstep.it.runner;

import org.jspecify.annotations.NullMarked;
