/// Generates and checks `docs/qmp.md`.
@NullMarked
package dev.lockstep.cli.qmp;

import org.jspecify.annotations.NullMarked;
