/// File descriptors, and Unix sockets that pass them, which the JDK's sockets cannot; threads that wait for them.
///
/// [LoopThreads] run event loops and their blocking jobs, and the [Watchdog] gives the work of a thread that hangs to
/// another.
@NullMarked
package dev.lockstep.unix;

import org.jspecify.annotations.NullMarked;
