package dev.lockstep.repagent.hub.admission;

import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.repagent.DiskContent;
import dev.lockstep.repagent.FileState;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Message.HistoryRes;
import dev.lockstep.repagent.Position;
import dev.lockstep.repagent.hub.admission.Admission.Disk;
import dev.lockstep.repagent.hub.admission.Admission.Rule;
import dev.lockstep.repagent.hub.storage.MachineDisks;
import dev.lockstep.repagent.hub.storage.MachineRecord;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;

/// What the [Admission] rules yield for all disks of an agent. The sets are empty unless the machine runs on the hub.
///
/// @param rules by a description of their disk
/// @param foreign the volumes whose disks have data that is not known to be the machine's
/// @param scanning the volumes whose disks are not known to be the machine's, and not yet known to be blank
/// @param unsaved the volumes whose disks are the machine's, and may have the only copy of some writes
record Assessment(Map<String, Rule> rules, Set<String> foreign, Set<String> scanning, Set<String> unsaved) {
    /// Applies the rules.
    ///
    /// @param mayDiffer whether the generation of an agent without evidence proves nothing
    static Assessment of(
            Admission admission,
            Message.Hello hello,
            List<HistoryRes> evidence,
            SourceHistory source,
            MachineDisks disks,
            boolean mayDiffer) {
        Assessment all = new Assessment(new TreeMap<>(), new TreeSet<>(), new TreeSet<>(), new TreeSet<>());
        boolean hasKnownDisk = false;
        for (HistoryRes each : evidence) {
            if (!disks.isForgotten(each.volume())) {
                Disk disk = new Disk(source.of(each.volume()), each.position(), each.generation(), each.files());
                all.rules.put("its disk " + each.volume(), admission.decide(disk));
                all.classify(admission, each.volume(), disk, each.content(), disks.record());
                hasKnownDisk = true;
            } else if (!each.generation().equals(WriteIntentFile.NOTHING)) {
                // Its bitmap refers to a replica that has been deleted.
                all.rules.put("its disk " + each.volume(), Rule.FORGOTTEN_VOLUME);
            }
        }
        if (!hasKnownDisk) {
            // An agent that has used a sequence number has had its disks open since an earlier admission.
            FileState files = hello.sequence() == 0 ? FileState.CHANGED : FileState.UNTOUCHED;
            Disk disk = new Disk(Position.NONE, Position.NONE, hello.generation(), files);
            Rule rule = admission.decide(disk);
            all.rules.put("its data", mayDiffer ? Collections.max(List.of(rule, Rule.RESTORED_HUB)) : rule);
            for (MachineRecord.Volume volume : disks.record().volumes()) {
                all.classify(admission, volume.name(), disk, DiskContent.UNREPORTED, disks.record());
            }
        }
        return all;
    }

    /// Notes what a failback would destroy on a disk.
    private void classify(Admission admission, String volume, Disk disk, DiskContent content, MachineRecord record) {
        boolean isReplacedByBlank = content == DiskContent.BLANK && disk.files() != FileState.UNTOUCHED;
        if (!admission.isRecovered() || isReplacedByBlank) {
            return;
        }
        if (!admission.isOwn(disk)) {
            if (content == DiskContent.DATA) {
                foreign.add(volume);
            } else if (content == DiskContent.SCANNING) {
                scanning.add(volume);
            }
        } else if (admission.decide(disk) != Rule.FAILBACK_TARGET
                || record.unsaved().contains(volume)) {
            unsaved.add(volume);
        }
    }

    /// Whether an admission could erase data of which the hub keeps no copy.
    boolean mayEraseData() {
        return !foreign.isEmpty() || !scanning.isEmpty();
    }

    /// Returns the rule for the machine.
    Rule rule() {
        return Collections.max(rules.values());
    }
}
