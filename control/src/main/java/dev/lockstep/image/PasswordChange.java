package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.LuksLock;
import dev.lockstep.block.luks.LuksSlots;
import dev.lockstep.block.luks.LuksVolume;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.layout.EncryptionExtension;
import org.jspecify.annotations.Nullable;

/// Adds or removes a password of an encrypted image, with QEMU's amend options.
public final class PasswordChange {
    /// The help text for the options.
    public static final String HELP = """
          iter-time=<num>        - Key derivation time of the new password in milliseconds
          keyslot=<num>          - Key slot, 0 to 7
          new-secret=<str>       - ID of the secret that holds the new password
          old-secret=<str>       - ID of the secret that holds the password to remove
          state=<str>            - active: add a password, inactive: remove one
        """;

    private enum State {
        ACTIVE,
        INACTIVE
    }

    private final byte[] password;
    private final @Nullable LuksLock added;
    private final byte @Nullable [] removed;
    private final @Nullable Integer slot;
    private final boolean force;

    /// @param password unlocks the image
    /// @param added the new password, or null when one is removed
    /// @param removed the password to remove; null for any
    /// @param slot the key slot; null for any
    private PasswordChange(
            byte[] password,
            @Nullable LuksLock added,
            byte @Nullable [] removed,
            @Nullable Integer slot,
            boolean force) {
        this.password = password;
        this.added = added;
        this.removed = removed;
        this.slot = slot;
        this.force = force;
    }

    /// Reads the options.
    ///
    /// @param secret the ID of the password that unlocks the image
    /// @param objects holds the secrets
    /// @param force allows overwriting a key slot, and removing the last password, which makes all
    ///     data unreadable
    public static PasswordChange read(OptionReader options, String secret, UserObjects objects, boolean force)
            throws BlockException {
        State state = options.choice("state", State.class, State.ACTIVE);
        Integer slot = options.has("keyslot") ? (int) options.number("keyslot", 0, Integer.MAX_VALUE, 0) : null;
        byte[] password = NewLock.password(options, secret, objects);
        if (state == State.ACTIVE) {
            LuksLock added = NewLock.read(options, "new-secret", objects).lock();
            return new PasswordChange(password, added, null, slot, force);
        }
        String old = options.textOrNull("old-secret");
        if (old == null && slot == null) {
            throw options.invalid("specify the password to remove with old-secret=ID or keyslot=NUMBER");
        }
        byte[] removed = old == null ? null : NewLock.password(options, old, objects);
        return new PasswordChange(password, null, removed, slot, force);
    }

    /// Returns the offset of the LUKS header in a qcow2 image.
    ///
    /// @param file the image file
    /// @throws BlockException if the image is not encrypted
    public static long placeInQcow2(Gate file) throws BlockException {
        EncryptionExtension where = Qcow2Device.header(file).encryption();
        if (where == null) {
            throw new BlockException(
                    Kind.INVALID,
                    "%s is not encrypted; use img convert to make an encrypted copy".formatted(file.description()));
        }
        return where.offset();
    }

    /// Changes the key slots. The image may be in use.
    ///
    /// @param offset the offset of the LUKS header in the file
    public void apply(Gate file, long offset) throws BlockException {
        LuksSlots slots = new LuksSlots(LuksVolume.unlock(file, offset, password));
        LuksVolume _ = added == null ? slots.deactivate(removed, slot, force) : slots.activate(added, slot, force);
    }
}
