/// Tests of the HTTP endpoint.
@NullMarked
package dev.lockstep.metrics;

import org.jspecify.annotations.NullMarked;
