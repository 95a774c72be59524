package dev.lockstep.it.mount;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.csi.wire.Csi;
import dev.lockstep.it.Guide;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.cluster.ProcessCluster;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.function.Consumer;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.io.TempDir;

/// Carries out the guide to the CSI driver with a real Nomad, and a real Kubernetes of one node. The images of the
/// sidecars are not available, so the test does the work of the provisioner and the attacher.
@NeedsRoot
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
@SuppressWarnings("NullAway.Init")
class OrchestratorsIT {
    private static final Guide GUIDE = Guide.read("csi");

    private static final String PERSISTENT_VOLUME = """
            kubectl apply -f - <<END
            {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "example"}, "spec": {
              "storageClassName": "lockstep", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
              "claimRef": {"namespace": "default", "name": "example"},
              "csi": {"driver": "csi.lockstep.dev", "volumeHandle": "$id", "fsType": "ext4"}}}
            END""";

    private static final String CONFIRM_ATTACHMENT = """
            await 'kubectl get volumeattachments -o name | grep .'
            kubectl patch "$(kubectl get volumeattachments -o name)" --subresource status -p '{"status": {"attached": true}}'""";

    /// The node has no network for pods.
    private static final String ON_HOST_NETWORK = "sed -i 's/^  containers:/  hostNetwork: true\\n&/' example.yaml";

    private Path temporary;
    private ProcessCluster cluster;
    private String programs;

    @BeforeAll
    void start(@TempDir Path directory) throws IOException {
        temporary = directory;
        programs = Peer.run(
                        new ProcessBuilder(
                                Lockstep.ROOT.resolve("it/rigs/orchestrators").toString()),
                        Duration.ofMinutes(9))
                .expectSuccess()
                .output()
                .strip();
        cluster = new ProcessCluster(directory);
        CsiNode.addHosts(cluster, CsiNode.startFirstHost(cluster));
    }

    @AfterAll
    void stop() {
        cluster.close();
    }

    private void onNode(String host, String rig, Consumer<CsiNode> steps) throws IOException {
        try (CsiNode node = new CsiNode(temporary, cluster, host)) {
            try {
                node.run("echo 'PATH=%s:$PATH' >>environment; cp %s/packaging/csi/manifests/* ."
                        .formatted(programs, Lockstep.ROOT));
                node.run(Lockstep.ROOT.resolve("it/rigs").resolve(rig).toString());
                steps.accept(node);
            } catch (RuntimeException | AssertionError e) {
                System.out.println(node.logs());
                throw e;
            }
        }
    }

    @Test
    void a_pod_reads_what_a_deleted_pod_has_written() throws IOException {
        onNode("alpha", "kubernetes", node -> {
            node.startDriver();
            node.run("await 'kubectl get nodes -l csi.lockstep.dev/host=true -o name | grep .'");
            assertEquals("alpha", node.run("kubectl get csinodes -o 'jsonpath={..nodeID}'"));
            String example = GUIDE.get("kubectl apply -f example.yaml");
            node.run(String.join("\n", ON_HOST_NETWORK, GUIDE.get("kubectl apply -f kubernetes.yaml"), example));
            // The snapshot class needs its CRD.
            node.run("sed '1,/^---/d' snapshots.yaml | kubectl apply -f -");
            String id = node.create(CsiNode.volume("pvc-1", 1024, CsiNode.FILES));
            node.call("Controller/ControllerPublishVolume", node.claim(id));
            node.run(String.join("\n", "id=" + id, PERSISTENT_VOLUME, CONFIRM_ATTACHMENT));
            String starts = "await '(($(%s | wc -l) == %%d))'".formatted(GUIDE.get("kubectl logs"));
            node.run(starts.formatted(1));
            node.killDriver();
            node.startDriver();
            String delete = GUIDE.get("kubectl delete pod")
                    + "\nawait '(($(kubectl get volumeattachments -o name | wc -l) == 0))'";
            node.run(delete);
            node.run(example + "\n" + CONFIRM_ATTACHMENT + "\n" + starts.formatted(2));
            node.run(delete + "\n! grep /var/lib/kubelet/ /proc/mounts");
            node.call("Controller/ControllerUnpublishVolume", node.claim(id));
            node.call("Controller/DeleteVolume", Csi.Id.newBuilder().setId(id));
        });
    }

    @Test
    void nomad_runs_the_driver_and_manages_a_volume() throws IOException {
        onNode("bravo", "nomad", node -> {
            node.run("export NOMAD_VAR_data_dir=/var/lib/nomad\n" + GUIDE.get("nomad job run"));
            node.run("await 'nomad plugin status lockstep | grep -c \"Healthy *= 1\" | grep 2'");
            node.run(GUIDE.get("nomad volume create"));
            node.run("""
                    sed -i s/1GiB/2GiB/ volume.nomad.hcl; nomad volume create volume.nomad.hcl
                    lockstep volume list | grep -E 'csi-example +2 GiB'
                    nomad volume snapshot create example before
                    nomad volume snapshot list -plugin lockstep -verbose | grep csi-example@csi-before
                    nomad volume snapshot delete lockstep csi-example@csi-before
                    nomad job run -detach - <<END
                    job "writer" {
                      group "writer" {
                        volume "data" {
                          type            = "csi"
                          source          = "example"
                          access_mode     = "single-node-writer"
                          attachment_mode = "file-system"
                        }
                        # Nomad claims a volume only for a group with a task driver that can mount it.
                        task "mounter" {
                          driver = "exec"
                          lifecycle { hook = "poststop" }
                          config { command = "true" }
                        }
                        restart { attempts = 0 }
                        task "writer" {
                          driver = "raw_exec"
                          config {
                            command = "sleep"
                            args    = ["1d"]
                          }
                        }
                      }
                    }
                    END
                    await 'findmnt -t ext4 | grep per-alloc'
                    lockstep volume status csi-example --json | grep '"holder" : "bravo"'
                    nomad job stop -detach writer
                    await '! findmnt -t ext4 | grep per-alloc'
                    await 'nomad volume delete example'
                    ! lockstep volume list | grep csi-example""");
        });
    }
}
