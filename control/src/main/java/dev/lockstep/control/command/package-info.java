/// The declaration of QMP commands by argument records, and transactions of several actions.
@NullMarked
package dev.lockstep.control.command;

import org.jspecify.annotations.NullMarked;
