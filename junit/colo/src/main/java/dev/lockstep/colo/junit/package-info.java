/// A JUnit extension that runs a replicated pair in the test's process.
///
/// [dev.lockstep.colo.junit.WithPair] starts two nodes before each test and passes them as a
/// [dev.lockstep.colo.junit.TestPair]. The test can crash, restart and partition them, and wait for their states.
@NullMarked
package dev.lockstep.colo.junit;

import org.jspecify.annotations.NullMarked;
