package dev.lockstep.nbd;

/// The header of a request that a server received, as the client sent it.
///
/// @param export the name of the export
/// @param offset in bytes
/// @param length in bytes
/// @param flags the `CMD_FLAG_*` bits of [NbdProtocol]
public record ReceivedRequest(String export, Command command, long offset, long length, int flags) {
    /// The NBD commands, in the order of their codes, and `UNKNOWN` for any other code.
    public enum Command {
        READ,
        WRITE,
        DISCONNECT,
        FLUSH,
        TRIM,
        CACHE,
        WRITE_ZEROES,
        BLOCK_STATUS,
        RESIZE,
        UNKNOWN;

        private static final Command[] BY_CODE = values();

        /// Returns the command with a `CMD_*` code of [NbdProtocol].
        public static Command of(int code) {
            return code >= 0 && code < BY_CODE.length ? BY_CODE[code] : UNKNOWN;
        }
    }

    /// Returns whether the client asked for force unit access.
    public boolean fua() {
        return (flags & NbdProtocol.CMD_FLAG_FUA) != 0;
    }
}
