package dev.lockstep.colo.vm.qemu;

/// The messages of QEMU's COLO protocol. Each is sent as its ordinal, a big-endian 32-bit number.
public enum ColoMessage {
    /// Standby: the first copy of the memory is loaded.
    CHECKPOINT_READY,
    /// Primary: a checkpoint begins.
    CHECKPOINT_REQUEST,
    /// Standby: its guest is stopped and drained.
    CHECKPOINT_REPLY,
    /// Primary: its guest is stopped and drained; the dirty pages follow.
    VMSTATE_SEND,
    /// Primary: the size of the device state follows, and then that state.
    VMSTATE_SIZE,
    /// Standby: it has the whole checkpoint.
    VMSTATE_RECEIVED,
    /// Standby: its guest runs from the checkpoint.
    VMSTATE_LOADED;

    /// Whether a number of the stream is this message.
    @SuppressWarnings("EnumOrdinal")
    public boolean is(long number) {
        return number == ordinal();
    }
}
