@NullMarked
package dev.lockstep.cli.cluster;

import org.jspecify.annotations.NullMarked;
