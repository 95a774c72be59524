package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.luks.LuksDevice;
import dev.lockstep.block.luks.MissingPassword;
import dev.lockstep.block.text.ShellWords;

/// The driver `luks`, whose options are `file` and `key-secret`, the ID of the password's secret.
/// It also resolves passwords for qcow2.
record LuksOpener(Secrets secrets) implements Opener {
    private static final String WITHOUT_OBJECT = ". If the command has no --object, give it a copy from"
            + " `lockstep img convert --decrypt`, or a LUKS image as it is with -f raw";

    @Override
    public Opening read(NodeOptions options) throws BlockException {
        Edge file = options.storage("file");
        byte[] password = password(options);
        return () -> LuksDevice.open(file.gate(), password);
    }

    /// The password that `key-secret` names.
    byte[] password(OptionReader options) throws BlockException {
        String id = options.textOrNull("key-secret");
        if (id == null) {
            throw new BlockException(
                    BlockException.Kind.INVALID,
                    "'%s' is missing; set it to the ID of a secret defined with --object secret,id=ID,file=FILE%s"
                            .formatted(options.whole("key-secret"), WITHOUT_OBJECT),
                    new MissingPassword());
        }
        byte[] password = secrets.find(id);
        if (password == null) {
            throw options.invalid("there is no secret '%s': add --object secret,id=%s,file=FILE%s"
                    .formatted(id, ShellWords.quoted(id), WITHOUT_OBJECT));
        }
        return password;
    }
}
