package dev.lockstep.qmp;

/// The error classes of QMP. Most errors are [#GENERIC_ERROR].
public enum ErrorClass {
    /// An error without a more specific class.
    GENERIC_ERROR("GenericError"),
    /// The command does not exist, or is not available in the connection's current mode.
    COMMAND_NOT_FOUND("CommandNotFound"),
    /// A device that the command names cannot be used yet.
    DEVICE_NOT_ACTIVE("DeviceNotActive"),
    /// There is no device of the given name.
    DEVICE_NOT_FOUND("DeviceNotFound"),
    /// The host's kernel lacks a virtualisation feature. Lockstep never reports it.
    KVM_MISSING_CAP("KVMMissingCap");

    private final String wireName;

    ErrorClass(String wireName) {
        this.wireName = wireName;
    }

    /// The name in the `class` member of an error reply.
    public String wireName() {
        return wireName;
    }

    /// The class of a name in an error reply; an unknown one counts as [#GENERIC_ERROR].
    public static ErrorClass of(String wireName) {
        for (ErrorClass candidate : values()) {
            if (candidate.wireName.equals(wireName)) {
                return candidate;
            }
        }
        return GENERIC_ERROR;
    }
}
