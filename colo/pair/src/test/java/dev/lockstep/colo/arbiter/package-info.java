/// Tests of the etcd client against servers that misbehave.
@NullMarked
package dev.lockstep.colo.arbiter;

import org.jspecify.annotations.NullMarked;
