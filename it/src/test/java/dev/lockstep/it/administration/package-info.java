/// The table of ordinary administration: what each part of Lockstep does after an operator has restarted, upgraded,
/// copied or replaced something.
///
/// A [Row] is an installation on some [Site]s, a [Column] is what the operator does to it, and [AdministrationIT] runs
/// the cells.
@NullMarked
package dev.lockstep.it.administration;

import org.jspecify.annotations.NullMarked;
