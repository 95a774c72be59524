package dev.lockstep.control.command;

import dev.lockstep.block.open.Options;
import dev.lockstep.qmp.ArgumentType.Structure;
import dev.lockstep.qmp.QmpException;
import java.util.Locale;
import java.util.function.Function;
import tools.jackson.databind.node.ObjectNode;

/// A type of transaction action, which is also available as a command.
///
/// @param summary a description for the manual
/// @param arguments the argument record, as for a [Command]
@SuppressWarnings("InvalidBlockTag")
public record ActionKind<A extends Record>(
        Type type, String summary, Class<A> arguments, Function<A, TransactionAction> maker) {
    /// The names of the actions.
    public enum Type {
        ABORT,
        BLOCK_DIRTY_BITMAP_ADD,
        BLOCK_DIRTY_BITMAP_CLEAR,
        BLOCK_DIRTY_BITMAP_DISABLE,
        BLOCK_DIRTY_BITMAP_ENABLE,
        BLOCK_DIRTY_BITMAP_MERGE,
        BLOCK_DIRTY_BITMAP_REMOVE,
        BLOCKDEV_BACKUP,
        BLOCKDEV_SNAPSHOT,
        BLOCKDEV_SNAPSHOT_INTERNAL_SYNC,
        BLOCKDEV_SNAPSHOT_SYNC,
        DRIVE_BACKUP;

        String label() {
            return name().toLowerCase(Locale.ROOT).replace('_', '-');
        }
    }

    /// Creates the action from its `data` in a transaction.
    TransactionAction read(Options data) throws QmpException {
        ArgumentRecord<A> record = new ArgumentRecord<>(arguments);
        Structure structure = record.structure(type.label());
        ObjectNode given = ArgumentConverter.of(structure, data);
        structure.check("data", given);
        return maker.apply(record.read(given));
    }

    /// Returns the command that runs this action alone.
    Command<A> command(TransactionCommands transactions) {
        return Command.action(type.label(), summary, arguments, given -> transactions.run(maker.apply(given)));
    }
}
