package dev.lockstep.it.storage;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Ports;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.layout.UnknownExtension;
import dev.lockstep.image.ImageText;
import dev.lockstep.it.Debian13;
import dev.lockstep.it.Guide;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashSet;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.UUID;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests images on nginx, and runs the guide in `docs/http.md`.
@NeedsPeers
@Isolated
class HttpIT {
    private final int plainPort = Ports.free();
    private final int securePort = Ports.free();
    private final String http = "http://127.0.0.1:" + plainPort;
    private final String https = "https://localhost:" + securePort;

    @TempDir
    private Path directory;

    private Process nginx;
    private String directives = "";

    @BeforeEach
    void publish() throws IOException {
        byte[] disk = new byte[8 << 20];
        Random random = new Random(Seeds.get());
        for (int at = 4096; at < disk.length; at++) {
            disk[at] = (byte) random.nextInt(16);
        }
        Files.write(Files.createDirectory(directory.resolve("www")).resolve("raw"), disk);
        shell("touch -d yesterday www/raw; echo 'user:{PLAIN}SECRET' >users");
        startNginx();
    }

    private void startNginx() {
        nginx = Peer.start(
                directory.resolve("nginx.log"),
                Debian13.RIGS + "/nginx",
                "" + directory,
                "" + plainPort,
                "" + securePort,
                directives + expand("""
            location /whole/ { alias www/; max_ranges 0; }
            location /private/ { alias www/; auth_basic images; auth_basic_user_file users; }
            location /up { return 302 HTTPS/raw; }
            location /down { return 302 HTTP/raw; }"""));
        await().atMost(Lockstep.RUN_LIMIT).until(() -> Files.exists(directory.resolve("nginx.pid")));
    }

    private void stopNginx() throws InterruptedException {
        nginx.destroy();
        nginx.waitFor();
    }

    @AfterEach
    void stop() throws Exception {
        stopNginx();
        kill("qemu.pid");
        kill("vm1.pid");
    }

    private void kill(String pidFile) throws IOException {
        Path file = directory.resolve(pidFile);
        if (Files.exists(file)) {
            var process = ProcessHandle.of(Long.parseLong(Files.readString(file).strip()));
            process.ifPresent(ProcessHandle::destroy);
            await().atMost(Lockstep.RUN_LIMIT)
                    .until(() -> process.flatMap(it -> it.info().command()).isEmpty());
            Files.deleteIfExists(file);
        }
    }

    private String expand(String text) {
        return text.replace("HTTPS/", https + "/").replace("HTTP/", http + "/");
    }

    private String shell(String script) {
        ProcessBuilder builder = new ProcessBuilder("bash", "-ec", expand(script)).directory(directory.toFile());
        builder.environment().put("PATH", Lockstep.ROOT + ":" + System.getenv("PATH"));
        builder.environment().put("SSL_CERT_FILE", directory + "/ca.pem");
        builder.environment().put("LOCKSTEP_NO_BUILD", "1");
        builder.environment().put("no_proxy", "*");
        return Peer.run(builder, Lockstep.RUN_LIMIT.multipliedBy(2))
                .expectSuccess()
                .output();
    }

    private String succeed(String command) {
        return Tool.runIn(directory, expand(command).split(" ")).expectSuccess().output();
    }

    private String fails(String expected, String command) {
        Peer.Result result = Tool.runIn(directory, expand(command).split(" "));
        assertNotEquals(0, result.exit(), command);
        assertTrue(result.errors().contains(expected), result::toString);
        return result.errors();
    }

    @Test
    void a_guest_boots_from_a_compressed_template_while_it_is_pulled() throws Exception {
        shell("""
            gcc -c '%s/counting-guest.s' -o guest.o; objcopy -O binary -j .text guest.o guest; cat guest 1<>www/raw
            qemu-img convert -c -O qcow2 www/raw www/debian.qcow2""".formatted(Debian13.RIGS));
        Guide guide = Guide.read("http");
        String serve = guide.get("# Needs a web server").replace("https://images.example", https);
        shell(serve);
        shell("hash -p '%s' qemu-system-x86_64\n%s"
                .formatted(Debian13.program("qemu-system-x86_64"), guide.get("# Needs QEMU")));
        awaitGuestWrite();
        shell(guide.get("# Needs the server"));
        stopNginx();
        awaitGuestWrite();
        kill("qemu.pid");
        kill("vm1.pid");
        assertFalse(succeed("img info vm1.qcow2").contains("backing"));
        String[] counters = shell(
                        "qemu-img convert vm1.qcow2 result; cmp -i 1024 result www/raw; od -An -j512 -N12 -td4 result")
                .strip()
                .split(" +", -1);
        assertEquals("1", counters[0], "boots");
        assertNotEquals("0", counters[1], "writes");
        assertEquals("0", counters[2], "faults");
        shell(serve.substring(serve.indexOf("lockstep nbd")));
    }

    /// Waits until the guest has changed the overlay three times.
    private void awaitGuestWrite() {
        Set<String> seen = new HashSet<>();
        await().atMost(Lockstep.RUN_LIMIT).until(() -> seen.add(shell("cksum vm1.qcow2")) && seen.size() > 3);
    }

    @Test
    void the_tools_read_urls() {
        shell("qemu-img convert -c -O qcow2 www/raw www/qcow2; head -c 300001 www/raw >www/odd");
        assertTrue(succeed("img info HTTP/qcow2").contains("file format: qcow2"));
        succeed("img check HTTP/qcow2");
        succeed("img convert HTTP/qcow2 converted");
        succeed("img convert -O qcow2 -B HTTP/raw -F raw www/raw thin");
        succeed("img compare HTTP/odd www/odd");
        succeed("copy --verify HTTP/odd odd");
        shell("""
            lockstep nbd -r -k $PWD/s --run 'nbdcopy "$uri" served' HTTPS/qcow2
            cmp served www/raw; cmp converted www/raw; cmp odd www/odd""");
        succeed("img create -f qcow2 -b HTTP/odd -F raw top");
        succeed("img rebase --allow-url HTTP/odd -b HTTP/qcow2 -F qcow2 top");
        succeed("img compare --allow-url HTTP/ top www/odd");
        shell("qemu-img compare top www/odd");
        fails("read-only", "img commit --allow-url HTTP/ top");
        fails("read-only", "img create HTTP/raw 1M");
        fails("only be a source", "copy odd HTTP/odd");
        fails("ignores range requests", "img info HTTP/whole/raw");
    }

    @Test
    void certificates_and_host_names_are_checked() {
        String info = "img info --image-opts driver=https,url=";
        String otherName = https.replace("localhost", "127.0.0.1");
        succeed(info + "HTTPS/raw,cainfo=ca.pem");
        succeed(info + otherName + "/raw,sslverify=off");
        succeed("img info --image-opts driver=http,url=HTTP/up,cainfo=ca.pem");
        fails("is not accepted", info + "HTTPS/raw");
        fails("is not accepted", "img info HTTP/up");
        fails("is not accepted", info + otherName + "/raw,cainfo=ca.pem");
        // The second image must not reuse the unverified connection of the first.
        fails(
                "is not accepted",
                "img compare --image-opts driver=https,sslverify=off,url=HTTPS/raw driver=https,url=HTTPS/raw");
        fails("not encrypted", info + "HTTPS/down,cainfo=ca.pem");
        succeed(info + "HTTPS/down,sslverify=off");
        fails("cannot use the CA file", info + "HTTPS/raw,cainfo=users");
    }

    @Test
    void every_address_of_a_host_is_tried_and_unusual_names_work() {
        String names = "two.images.test my_bucket.images.test xn--bcher-kva.images.test my_host a.b_c.images.test";
        String output = shell("""
            printf '%%s %s\\n' 127.0.0.2 127.0.0.1 >hosts; echo 127.0.0.1 localhost >>hosts
            export LOCKSTEP_JAVA_OPTS=-Djdk.net.hosts.file=hosts
            for host in two.images.test my_bucket.images.test $'b\\xc3\\xbccher.images.test'; do
              lockstep img compare www/raw https://$host:%d/raw
            done
            lockstep img compare http://my_host:%d/raw http://web.localhost:%3$d/raw
            for host in my_host a.b_c.images.test; do lockstep img info https://$host:%2$d/raw 2>&1 || true; done
            """.formatted(names, securePort, plainPort));
        assertEquals(
                2, output.lines().filter(it -> it.contains("is not accepted")).count(), output);
    }

    @Test
    void a_url_inside_an_image_fetches_nothing_without_permission() throws IOException {
        shell("""
            overlay() { qemu-img create -u -f qcow2 -F "$2" -b "$3" "$1" 8M; }
            overlay direct raw HTTP/raw
            overlay deep qcow2 direct
            overlay json raw 'json:{"file.driver":"http","file.url":"HTTP/raw"}'
            overlay nested raw 'json:{"driver":"raw","file":"blkdebug::HTTP/raw"}'
            overlay dots raw HTTP/other/%2e%2e/raw
            qemu-img create -f qcow2 -o data_file=d,data_file_raw=on data 8M
            qemu-img amend -o data_file=HTTP/raw data
            printf '%s\\n' '# Disk DescriptorFile' version=1 CID=1 parentCID=ffffffff 'createType="monolithicFlat"' \\
              'RW 16384 FLAT "HTTP/raw" 0' >vmdk""");
        List<String> images = List.of("direct", "deep", "json", "nested", "dots", "data", "vmdk");
        for (String image : images) {
            fails("--allow-url", "img convert " + image + " out");
            fails("--allow-url", "img map --allow-url HTTP/other --allow-url HTTP/ra --allow-url HTTPS/ " + image);
            Tool.runIn(directory, "img", "info", "--backing-chain", image);
            Tool.runIn(directory, "img", "check", image);
            Tool.runIn(directory, "img", "commit", image);
        }
        assertEquals("", Files.readString(directory.resolve("access.log")));
        images.stream()
                .filter(it -> !it.equals("dots") && !it.equals("nested"))
                .forEach(it -> succeed("img compare --allow-url HTTP/ www/raw " + it));
        // A filter in a name could open other files.
        fails("--allow-path", "img convert --allow-url HTTP/ nested out");
        succeed("img compare --allow-url HTTP/ --allow-path any www/raw nested");
        shell("LOCKSTEP_ALLOW_URL='HTTPS/ HTTP/' lockstep img compare deep www/raw");
    }

    @Test
    void a_remote_image_refers_only_to_permitted_urls() {
        shell("""
            mkdir www/a
            qemu-img create -f qcow2 -F raw -b ../raw www/a/relative
            qemu-img create -f qcow2 -F raw -b $PWD/users www/local
            qemu-img create -f qcow2 -o data_file=d www/data 1M
            qemu-img convert -O vmdk -o subformat=monolithicFlat www/raw www/split.vmdk
            sed "s|split-flat|$PWD/www/&|" www/split.vmdk >www/local.vmdk""");
        for (String image : List.of("a/relative?s=a/b", "split.vmdk")) {
            fails("--allow-url", "img info --backing-chain HTTP/" + image);
            succeed("img compare --allow-url HTTP/ www/raw HTTP/" + image);
        }
        for (String image : List.of("local", "data", "local.vmdk")) {
            fails("only to URLs", "img convert --allow-url HTTP/ HTTP/" + image + " out");
        }
        fails("only to URLs", "img info --backing-chain HTTP/local");
        fails("only to URLs", "img info HTTP/local.vmdk");
    }

    @Test
    void an_overlay_refuses_a_changed_template_until_it_is_accepted() {
        String compare = "img compare --allow-url HTTP/ www/raw ";
        for (String format : List.of("qcow2", "qed", "overlay")) {
            succeed("img create -F raw -b HTTP/raw -f " + format + " " + format);
        }
        shell("qemu-img create -f qcow2 -F raw -b HTTP/raw foreign; touch -d '-2 hours' foreign");
        succeed(compare + "foreign");
        assertFalse(Files.exists(directory.resolve("foreign.origin")));
        succeed("img create -F raw -b HTTP/raw -f qcow2 -o cluster_size=512 small");
        succeed("io --allow-url HTTP/ -c flush small");
        succeed("img create -F raw -b HTTP/raw -f qcow2 written");
        succeed("io --allow-url HTTP/ -c flush written");
        shell("touch -d '-1 hour' www/raw; cp written copy; qemu-img amend -o compat=0.10 copy; qemu-img check copy");
        for (String image : List.of("qcow2", "qed", "overlay", "foreign", "small", "copy")) {
            fails("has changed", compare + image);
            fails("has changed", "io --allow-url HTTP/ -c flush " + image);
            fails("img rebase -u", compare + image);
            succeed("img rebase -u -b HTTP/raw -F raw " + image);
            succeed(compare + image);
        }
        shell("touch -r www/raw time; printf x 1<>www/raw; touch -r time www/raw");
        for (String image : List.of("qcow2", "qed", "overlay", "small", "copy")) {
            succeed("img rebase -u -b HTTP/raw -F raw " + image);
            fails("the first block differs", compare + image);
            Tool.runIn(directory, "img", "rebase", "-u", "-b", "", image).expectSuccess();
            succeed("img rebase -u -b HTTP/raw -F raw " + image);
            succeed(compare + image);
        }
        succeed("img create --force -f qcow2 -F raw -b HTTP/raw written");
        succeed(compare + "written");
    }

    @ParameterizedTest
    @ValueSource(strings = {"qcow2", "qed"})
    void a_renewed_or_moved_url_must_lead_to_the_same_template(String format) {
        String write = "io --allow-url HTTP/ -c flush top";
        succeed("img create -F raw -b HTTP/raw?signature=1 -f " + format + " top");
        succeed(write);
        succeed("img rebase -u -b HTTP/raw?signature=2 -F raw top");
        succeed(write);
        shell("cp www/raw www/moved; cp www/raw www/longer; echo >>www/longer");
        shell("printf x | dd of=www/raw bs=1M seek=5 conv=notrunc; touch -d '-1 hour' www/raw");
        succeed("img rebase -u -b HTTP/raw?signature=3 -F raw top");
        fails("instead of ETag", write);
        succeed("img rebase -u -b HTTP/longer -F raw top");
        fails("the size is 8388609 bytes instead of 8388608", write);
        succeed("img rebase -u -b HTTP/moved -F raw top");
        succeed(write);
        shell("touch -d '-1 hour' www/moved");
        fails("instead of ETag", write);
    }

    @Test
    void a_mirror_with_its_own_etag_is_accepted_above_the_records_of_this_and_the_previous_release() throws Exception {
        for (String image : List.of("current", "bare", "paired")) {
            succeed("img create -f qcow2 -F raw -b HTTP/raw " + image);
        }
        String[] line =
                Files.readString(directory.resolve("bare.origin")).strip().split(" ", 2);
        assertTrue(line[1].matches("size=8388608 modified=\\d+ head=\\p{XDigit}{8} etag=\".*\""), line[1]);
        storeDigests("bare", line);
        storeDigests("paired", line);
        String write = "io --allow-url HTTP/ -c flush ";
        succeed(write + "current");
        shell("rm current.origin bare.origin; cp bare upgraded");
        succeed(write + "upgraded");
        stopNginx();
        directives = "etag off; add_header ETag mirror;";
        startNginx();
        List.of("current", "upgraded", "paired").forEach(image -> succeed(write + image));
        fails("its size, first block, ETag or time differs", write + "bare");
        succeed("img rebase -u -b HTTP/raw -F raw bare");
        succeed(write + "bare");
    }

    @Test
    void clients_get_private_overlays_on_a_template_until_it_changes() {
        String output = shell("""
            mkdir clients
            serve() { lockstep nbd -f raw "$1" --identify-by-address --run "qemu-io -f raw $2 \\"\\$uri\\"" HTTP/raw; }
            serve --temporary-overlays '-c "write -P 5 0 4k" -c "read -P 5 0 4k"'
            serve --keep-overlays=clients '-c "read -P 0 0 4k" -c "write -P 7 0 4k"'
            # Earlier releases have stored the template's URL with its login.
            qemu-img rebase -u -F raw -b "$(echo HTTP/raw | sed 's|//|//user:secret@|')" clients/*.qcow2
            serve --keep-overlays=clients '-c "read -P 7 0 4k"'
            lockstep img convert --allow-url HTTP/ clients/*.qcow2 flat
            cmp -i 4096 flat www/raw
            echo changed | dd of=www/raw conv=notrunc status=none
            ! serve --keep-overlays=clients '-c "read 0 4k"' 2>&1
            """);
        assertTrue(output.contains(http + "/raw has changed since"), output);
    }

    /// Stores the header extension of 0.2.0-beta7 for a file's name and version.
    private void storeDigests(String image, String[] line) throws IOException {
        ByteBuffer digests = ByteBuffer.allocate(16);
        for (String text : line) {
            digests.putLong(UUID.nameUUIDFromBytes(text.getBytes(UTF_8)).getLeastSignificantBits());
        }
        Options tree = ImageText.parseOptions("driver=qcow2,file.driver=file,file.filename=" + directory.resolve(image))
                .with("backing", new Option.Nothing());
        try (var opened = Registry.ofCore(_ -> null).open(new Graph(), tree, Inherited.NOTHING)) {
            ((Qcow2Device) opened.root().bare()).storeExtension(new UnknownExtension(0x4c534f52, digests.flip()));
        }
    }

    @Test
    void the_daemon_outlasts_a_restart_of_nginx_and_shows_no_credentials() throws Exception {
        String url = http.replace("//", "//user:SECRET@") + "/private/raw?signature=SECRET";
        String ctl = "ctl --monitor unix:" + directory + "/qmp ";
        int metrics = Ports.free();
        StringBuilder shown = new StringBuilder(succeed("img create -f qcow2 -F raw -b " + url + " top"));
        String allow = " --allow-url " + http.replace("//", "//user:SECRET@") + "/ ";
        for (String command : List.of("info --backing-chain", "info --backing-chain --output=json", "map")) {
            shown.append(succeed("img " + command + allow + "top"));
        }
        shown.append(succeed("img rebase -u -F raw -b " + url + " top"));
        shell("qemu-img create -f qcow2 www/empty 1M");
        shown.append(succeed("img check --output=json " + url.replace("/raw", "/empty")));
        shown.append(fails("--allow-url", "img compare top top"));
        shown.append(fails("401", "img info " + url.replace("user", "other")));
        shell("""
            lockstep daemon -vv --chardev socket,id=m,server=on,wait=off,path=qmp --monitor chardev=m --pidfile vm1.pid \\
              --metrics 127.0.0.1:%d %s --nbd-server addr.type=unix,addr.path=s --object secret,id=s,data=SECRET \\
              --daemonize &>log""".formatted(metrics, allow));
        await().atMost(Lockstep.RUN_LIMIT).until(() -> Files.exists(directory.resolve("vm1.pid")));
        succeed(ctl + "blockdev-add driver=qcow2 node-name=top file.driver=file file.filename=" + directory + "/top");
        succeed(ctl + "blockdev-add driver=http node-name=web read-only=true reconnect-delay=0 cookie=a=SECRET url="
                + url);
        succeed(ctl + "block-export-add type=nbd id=top node-name=top");
        succeed(ctl + "block-export-add type=nbd id=web node-name=web");
        succeed(ctl + "blockdev-snapshot-sync node-name=web snapshot-node-name=new snapshot-file=" + directory
                + "/new");
        String compare = "img compare -f raw -F raw www/raw nbd+unix:///web?socket=" + directory + "/s";
        stopNginx();
        shown.append(fails("", compare));
        shown.append(fails("read-only", ctl + "block-commit job-id=commit device=top"));
        startNginx();
        succeed(compare);
        succeed(compare.replace("/web?", "/top?"));
        succeed(ctl
                + "blockdev-add driver=quorum node-name=votes read-only=true vote-threshold=1 children.0.driver=http children.0.url="
                + url);
        shown.append(succeed(ctl + "query-quorum"));
        shown.append(succeed(ctl + "query-named-block-nodes"));
        shown.append(shell("curl -sf http://127.0.0.1:" + metrics + "/metrics"));
        shown.append(succeed(ctl + "query-disks"));
        shown.append(shell("cat /proc/$(cat vm1.pid)/cmdline"));
        shown.append(shell("lockstep nbd -r -f raw --run 'cat /proc/$PPID/cmdline /proc/$$/cmdline; : %1$s' '%1$s'"
                .formatted(url)));
        kill("vm1.pid");
        shown.append(shell("cat log top.origin; cat top new | tr -cd '[:print:]'"));
        assertFalse(shown.toString().contains("SECRET"), shown::toString);
        succeed("img compare --allow-url " + url + " new www/raw");
    }
}
