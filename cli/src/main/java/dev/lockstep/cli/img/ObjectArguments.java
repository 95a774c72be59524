package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.image.UserObjects;
import java.util.List;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Option;

/// The `--object` option.
public final class ObjectArguments {
    @Option(
            names = "--object",
            paramLabel = "TYPE,id=ID,...",
            description = "Define an object that image options can refer to: tls-creds-x509 (dir), tls-creds-psk (dir, "
                    + "username), throttle-group (x-bps-total, ...), secret.")
    private List<String> definitions = List.of();

    private @Nullable UserObjects objects;

    /// Returns the defined objects. Every call returns the same instance.
    ///
    /// @throws BlockException if a definition is invalid
    public UserObjects objects() throws BlockException {
        UserObjects known = objects;
        if (known == null) {
            try {
                known = UserObjects.parse(definitions);
            } catch (IllegalArgumentException e) {
                throw new BlockException(Kind.INVALID, String.valueOf(e.getMessage()), e);
            }
            objects = known;
        }
        return known;
    }
}
