package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.quorum.state.StateCopy;
import dev.lockstep.block.quorum.state.StateRecord;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.Voter;
import java.io.IOException;
import java.util.function.BooleanSupplier;

/// Ties the export below a quorum child's format to the image whose tables the format has cached.
///
/// @param isNeeded whether new connections are checked at present; it does not block
public record ImagePin(BooleanSupplier isNeeded, ChildIo io, Voter voter, FileVersion image) {
    /// A remote device that fails permanently if the samples or the site of a new connection do not match.
    public interface Target {
        /// Returns whether the device reconnects.
        boolean pin(ImagePin pin) throws BlockException;
    }

    /// Returns false for another image, or a state that was rolled back or taken over. The call may hang.
    public boolean matches(ImageSite site) throws IOException {
        long stored = voter.stored;
        FileVersion found = site.inspect(false).version();
        if (image.compare(found) != FileVersion.Change.UNKNOWN && !image.hasIdentityOf(found)) {
            return false;
        }
        try {
            StateRecord own = new StateCopy(site, "").read().record();
            long starts = StateRecord.starts(io.store.last().sequence());
            return own == null || (own.sequence() >= stored && StateRecord.starts(own.sequence()) <= starts);
        } catch (IOException _) {
            // As for the admission, a state that cannot be read counts as none.
            return true;
        }
    }
}
