@NullMarked
package dev.lockstep.cli.quorum;

import org.jspecify.annotations.NullMarked;
