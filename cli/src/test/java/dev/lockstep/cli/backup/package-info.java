@NullMarked
package dev.lockstep.cli.backup;

import org.jspecify.annotations.NullMarked;
