/// Tests of the HTTP endpoint for metrics and health checks.
@NullMarked
package dev.lockstep.metrics;

import org.jspecify.annotations.NullMarked;
