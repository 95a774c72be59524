package dev.lockstep.nbd.server;

import dev.lockstep.block.filter.fault.Trigger;
import java.time.Duration;

/// A fault that the server injects on purpose, for testing clients: `new ServerFault(Trigger.ALL.times(1), new
/// Effect.Drop())`, or as text `ServerFault.parse("write@1M+64k,nth=3,error=EIO")` (see [FaultSyntax#HELP]).
///
/// The trigger counts client requests, however the server splits them. A CACHE counts as a read.
///
/// @param when selects the requests, counted over all connections
/// @param delay how long each selected request waits first
/// @param effect what happens to the request after the delay
/// @param late whether the request is executed before an error or a drop
public record ServerFault(Trigger when, Duration delay, Effect effect, boolean late) {
    /// What happens to a request.
    public sealed interface Effect {}

    /// The request proceeds normally after its delay.
    public record Nothing() implements Effect {}

    /// The request is answered with an error number of `NbdProtocol`.
    public record Refuse(int error) implements Effect {}

    /// The server disconnects instead of replying.
    public record Drop() implements Effect {}

    /// The request is executed, and the server disconnects after the first bytes of the reply.
    public record Cut(int bytes) implements Effect {}

    /// The request is executed, and one byte of its reply is inverted. Position 0 is the first byte of the magic;
    /// in a simple reply the error begins at 4, the cookie at 8 and the data at 16.
    public record Corrupt(int position) implements Effect {}

    /// Parses the command-line form `OPERATIONS@OFFSET+LENGTH,SETTING,...`.
    ///
    /// @throws IllegalArgumentException if the text is not a valid fault
    public static ServerFault parse(String text) {
        return FaultSyntax.parse(text);
    }
}
