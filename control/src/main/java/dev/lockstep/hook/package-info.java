/// Runs commands that the operator supplies, such as freeze and fence hooks. Internal to Lockstep.
@NullMarked
package dev.lockstep.hook;

import org.jspecify.annotations.NullMarked;
