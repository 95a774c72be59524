<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>dev.lockstep</groupId>
  <artifactId>lockstep-parent</artifactId>
  <version>0.2.0-SNAPSHOT</version>
  <packaging>pom</packaging>
  <name>Lockstep</name>
  <description>An NBD server and storage-replication daemon.</description>

  <modules>
    <module>block-core</module>
    <module>nbd-server</module>
    <module>nbd-junit</module>
    <module>control</module>
    <module>colo</module>
    <module>repagent</module>
    <module>colo-all</module>
    <module>colo-junit</module>
    <module>backup</module>
    <module>cluster</module>
    <module>cli</module>
    <module>csi</module>
    <module>it</module>
  </modules>

  <properties>
    <maven.compiler.release>25</maven.compiler.release>
    <project.build.sourceEncoding>UTF-8</project.build.sourceEncoding>
    <project.build.outputTimestamp>2026-01-01T00:00:00Z</project.build.outputTimestamp>
    <!-- The jar's name on the module path. Modules whose artifact ID has a hyphen set their own. -->
    <lockstep.module>dev.lockstep.${project.artifactId}</lockstep.module>
    <netty.version>4.2.17.Final</netty.version>
    <bouncycastle.version>1.82</bouncycastle.version>
    <picocli.version>4.7.7</picocli.version>
    <prometheus.version>1.10.0</prometheus.version>
    <jackson.version>2.20.1</jackson.version>
    <zstd.version>1.5.7-9</zstd.version>
    <aws-client.version>0.1.24</aws-client.version>
    <grpc.version>1.85.1</grpc.version>
    <protobuf.version>4.36.2</protobuf.version>
    <slf4j.version>2.0.17</slf4j.version>
    <jspecify.version>1.0.0</jspecify.version>
    <junit.version>6.1.3</junit.version>
    <jazzer.version>0.30.0</jazzer.version>
    <awaitility.version>4.3.0</awaitility.version>
    <!-- These checks double the compile time. The launcher and the default test tier omit them. -->
    <compiler.checks>-Xplugin:ErrorProne -XepExcludedPaths:.*/generated-sources/.* -Xep:NotJavadoc:OFF -Xep:InvalidBlockTag:OFF -Xep:InlineMeSuggester:OFF -Xep:FutureReturnValueIgnored:OFF -Xep:NullAway:ERROR -Xep:RequireExplicitNullMarking:ERROR -XepOpt:NullAway:OnlyNullMarked=true -XepOpt:NullAway:JSpecifyMode=true</compiler.checks>
    <compiler.fork>true</compiler.fork>
    <toolchain.useJdk>Never</toolchain.useJdk>
    <!-- The program that runs the build's own Java sources. The toolchain supplies its directory. -->
    <lockstep.java>java</lockstep.java>
    <errorprone.version>2.50.0</errorprone.version>
    <nullaway.version>0.13.8</nullaway.version>
    <archunit.version>1.5.1</archunit.version>
    <!-- The flags every JVM of ours runs with: no warning about native access or Unsafe ever reaches a user. -->
    <lockstep.jvm.flags>--enable-native-access=ALL-UNNAMED --sun-misc-unsafe-memory-access=allow</lockstep.jvm.flags>
    <!-- Most JVMs of the build and the tests exit before C2 pays off, so they use C1 only. EndToEndIT and the soak use both. -->
    <lockstep.jit>-XX:TieredStopAtLevel=1</lockstep.jit>
    <!-- The cheapest memory management for such JVMs. The soak and EndToEndIT run the program with the launcher's own choice. -->
    <lockstep.heap>-XX:+UseSerialGC -XX:+UseTransparentHugePages -Xlog:pagesize=off</lockstep.heap>
    <!-- The system tests start the program thousands of times. These options save about 5 % of its CPU time there. -->
    <lockstep.start>-XX:CompileThresholdScaling=3 -XX:-BytecodeVerificationRemote -XX:ArchiveRelocationMode=0 -XX:-AOTReplayTraining</lockstep.start>
    <!-- The options of the JVM that runs a module's unit tests. -->
    <lockstep.test.options>${lockstep.jit} ${lockstep.heap}</lockstep.test.options>
    <!-- The packages of the JDK that a module's unit tests need to open. -->
    <lockstep.test.opens/>
    <!-- The default test tier. ./verify sets this for the other tiers; see CONTRIBUTING.md. -->
    <excludedGroups>peers,root,slow,soak</excludedGroups>
    <!-- A test that takes longer fails with a thread dump. A class's set-up has 20 minutes, because it may build the package. -->
    <lockstep.timeout>10m</lockstep.timeout>
    <!-- The coverage profile puts JaCoCo's agent here. -->
    <argLine/>
    <!-- The number of test classes that run at a time. A class that measures the machine is @Isolated. -->
    <lockstep.parallel>2</lockstep.parallel>
    <!-- The longest classes have @Order(1), so that none of them runs alone at the end. -->
    <lockstep.order>org.junit.jupiter.api.ClassOrderer$OrderAnnotation</lockstep.order>
    <lockstep.junit>
      junit.jupiter.extensions.autodetection.enabled = true
      junit.jupiter.testclass.order.default = ${lockstep.order}
      junit.jupiter.execution.parallel.enabled = true
      junit.jupiter.execution.parallel.mode.default = same_thread
      junit.jupiter.execution.parallel.mode.classes.default = concurrent
      junit.jupiter.execution.parallel.config.executor-service = WORKER_THREAD_POOL
      junit.jupiter.execution.parallel.config.strategy = fixed
      junit.jupiter.execution.parallel.config.fixed.parallelism = ${lockstep.parallel}
      junit.jupiter.execution.parallel.config.fixed.max-pool-size = ${lockstep.parallel}
      junit.jupiter.execution.timeout.default = ${lockstep.timeout}
      junit.jupiter.execution.timeout.beforeall.method.default = 20m
      junit.jupiter.execution.timeout.thread.mode.default = SEPARATE_THREAD
      junit.jupiter.execution.timeout.threaddump.enabled = true
    </lockstep.junit>
  </properties>

  <dependencyManagement>
    <dependencies>
      <dependency>
        <groupId>io.netty</groupId>
        <artifactId>netty-bom</artifactId>
        <version>${netty.version}</version>
        <type>pom</type>
        <scope>import</scope>
      </dependency>
      <dependency>
        <groupId>org.junit</groupId>
        <artifactId>junit-bom</artifactId>
        <version>${junit.version}</version>
        <type>pom</type>
        <scope>import</scope>
      </dependency>
      <dependency>
        <groupId>dev.lockstep</groupId>
        <artifactId>block-core</artifactId>
        <version>${project.version}</version>
      </dependency>
      <dependency>
        <groupId>dev.lockstep</groupId>
        <artifactId>block-core</artifactId>
        <version>${project.version}</version>
        <type>test-jar</type>
      </dependency>
      <dependency>
        <groupId>dev.lockstep</groupId>
        <artifactId>nbd-server</artifactId>
        <version>${project.version}</version>
      </dependency>
      <dependency>
        <groupId>dev.lockstep</groupId>
        <artifactId>control</artifactId>
        <version>${project.version}</version>
      </dependency>
      <dependency>
        <groupId>dev.lockstep</groupId>
        <artifactId>colo-core</artifactId>
        <version>${project.version}</version>
      </dependency>
      <dependency>
        <groupId>dev.lockstep</groupId>
        <artifactId>backup</artifactId>
        <version>${project.version}</version>
      </dependency>
      <dependency>
        <groupId>dev.lockstep</groupId>
        <artifactId>cluster</artifactId>
        <version>${project.version}</version>
      </dependency>
      <dependency>
        <groupId>dev.lockstep</groupId>
        <artifactId>cluster</artifactId>
        <version>${project.version}</version>
        <type>test-jar</type>
      </dependency>
      <dependency>
        <groupId>dev.lockstep</groupId>
        <artifactId>repagent</artifactId>
        <version>${project.version}</version>
      </dependency>
      <dependency>
        <groupId>dev.lockstep</groupId>
        <artifactId>colo</artifactId>
        <version>${project.version}</version>
      </dependency>
      <dependency>
        <groupId>dev.lockstep</groupId>
        <artifactId>cli</artifactId>
        <version>${project.version}</version>
      </dependency>
      <dependency>
        <groupId>org.jspecify</groupId>
        <artifactId>jspecify</artifactId>
        <version>${jspecify.version}</version>
      </dependency>
      <dependency>
        <groupId>org.slf4j</groupId>
        <artifactId>slf4j-api</artifactId>
        <version>${slf4j.version}</version>
      </dependency>
      <dependency>
        <groupId>org.slf4j</groupId>
        <artifactId>slf4j-simple</artifactId>
        <version>${slf4j.version}</version>
      </dependency>
      <dependency>
        <groupId>com.github.luben</groupId>
        <artifactId>zstd-jni</artifactId>
        <version>${zstd.version}</version>
        <classifier>linux_amd64</classifier>
      </dependency>
      <dependency>
        <groupId>com.github.luben</groupId>
        <artifactId>zstd-jni</artifactId>
        <version>${zstd.version}</version>
        <classifier>linux_aarch64</classifier>
      </dependency>
      <dependency>
        <groupId>org.bouncycastle</groupId>
        <artifactId>bctls-jdk18on</artifactId>
        <version>${bouncycastle.version}</version>
      </dependency>
      <dependency>
        <groupId>org.bouncycastle</groupId>
        <artifactId>bcpkix-jdk18on</artifactId>
        <version>${bouncycastle.version}</version>
      </dependency>
      <dependency>
        <groupId>org.bouncycastle</groupId>
        <artifactId>bcprov-jdk18on</artifactId>
        <version>${bouncycastle.version}</version>
      </dependency>
      <dependency>
        <groupId>com.github.davidmoten</groupId>
        <artifactId>aws-lightweight-client-java</artifactId>
        <version>${aws-client.version}</version>
      </dependency>
      <dependency>
        <groupId>info.picocli</groupId>
        <artifactId>picocli</artifactId>
        <version>${picocli.version}</version>
      </dependency>
      <dependency>
        <groupId>com.fasterxml.jackson.core</groupId>
        <artifactId>jackson-databind</artifactId>
        <version>${jackson.version}</version>
      </dependency>
      <dependency>
        <groupId>io.prometheus</groupId>
        <artifactId>prometheus-metrics-instrumentation-jvm</artifactId>
        <version>${prometheus.version}</version>
      </dependency>
      <dependency>
        <groupId>io.prometheus</groupId>
        <artifactId>prometheus-metrics-exposition-textformats</artifactId>
        <version>${prometheus.version}</version>
      </dependency>
      <dependency>
        <groupId>org.awaitility</groupId>
        <artifactId>awaitility</artifactId>
        <version>${awaitility.version}</version>
      </dependency>
      <dependency>
        <groupId>com.tngtech.archunit</groupId>
        <artifactId>archunit</artifactId>
        <version>${archunit.version}</version>
      </dependency>
    </dependencies>
  </dependencyManagement>

  <dependencies>
    <dependency>
      <groupId>org.jspecify</groupId>
      <artifactId>jspecify</artifactId>
    </dependency>
    <dependency>
      <groupId>org.junit.jupiter</groupId>
      <artifactId>junit-jupiter</artifactId>
      <scope>test</scope>
    </dependency>
    <dependency>
      <groupId>org.awaitility</groupId>
      <artifactId>awaitility</artifactId>
      <scope>test</scope>
    </dependency>
  </dependencies>

  <build>
    <pluginManagement>
      <plugins>
        <plugin>
          <groupId>org.codehaus.mojo</groupId>
          <artifactId>exec-maven-plugin</artifactId>
          <version>3.6.2</version>
        </plugin>
        <plugin>
          <groupId>org.apache.maven.plugins</groupId>
          <artifactId>maven-jar-plugin</artifactId>
          <version>3.4.2</version>
          <configuration>
            <archive>
              <manifest>
                <!-- The program asks which release it is. -->
                <addDefaultImplementationEntries>true</addDefaultImplementationEntries>
              </manifest>
              <manifestEntries>
                <Automatic-Module-Name>${lockstep.module}</Automatic-Module-Name>
              </manifestEntries>
            </archive>
          </configuration>
        </plugin>
        <plugin>
          <groupId>org.apache.maven.plugins</groupId>
          <artifactId>maven-resources-plugin</artifactId>
          <version>3.3.1</version>
        </plugin>
        <plugin>
          <groupId>org.apache.maven.plugins</groupId>
          <artifactId>maven-dependency-plugin</artifactId>
          <version>3.8.1</version>
        </plugin>
        <plugin>
          <groupId>org.apache.maven.plugins</groupId>
          <artifactId>maven-antrun-plugin</artifactId>
          <version>3.1.0</version>
        </plugin>
        <plugin>
          <groupId>org.apache.maven.plugins</groupId>
          <artifactId>maven-failsafe-plugin</artifactId>
          <version>3.5.4</version>
          <configuration>
            <argLine>@{argLine} ${lockstep.jvm.flags} ${lockstep.jit} -XX:ReservedCodeCacheSize=240m</argLine>
            <environmentVariables>
              <LOCKSTEP_JAVA_OPTS>${lockstep.jit} ${lockstep.heap} ${lockstep.start}</LOCKSTEP_JAVA_OPTS>
              <LOCKSTEP_GUEST_SOCKET>${project.build.directory}/no-libvirt</LOCKSTEP_GUEST_SOCKET>
              <!-- No test cuts the power of etcd's drive, and a sync can wait for seconds behind the writes of other tests. -->
              <ETCD_UNSAFE_NO_FSYNC>true</ETCD_UNSAFE_NO_FSYNC>
            </environmentVariables>
            <trimStackTrace>false</trimStackTrace>
            <properties>
              <configurationParameters>${lockstep.junit}</configurationParameters>
            </properties>
          </configuration>
        </plugin>
        <plugin>
          <groupId>org.apache.maven.plugins</groupId>
          <artifactId>maven-surefire-plugin</artifactId>
          <version>3.5.4</version>
          <configuration>
            <argLine>@{argLine} ${lockstep.jvm.flags} ${lockstep.test.opens} ${lockstep.test.options}</argLine>
            <trimStackTrace>false</trimStackTrace>
            <properties>
              <configurationParameters>${lockstep.junit}</configurationParameters>
            </properties>
          </configuration>
        </plugin>
        <plugin>
          <groupId>org.apache.maven.plugins</groupId>
          <artifactId>maven-compiler-plugin</artifactId>
          <version>3.14.0</version>
          <configuration>
            <fork>${compiler.fork}</fork>
            <showWarnings>true</showWarnings>
            <compilerArgs>
              <arg>-XDcompilePolicy=simple</arg>
              <!-- Otherwise each place that joins strings has code made for it when it is first passed, which slows the start. -->
              <arg>-XDstringConcat=inline</arg>
              <arg>--should-stop=ifError=FLOW</arg>
              <arg>-XDaddTypeAnnotationsToSymbol=true</arg>
              <arg>${compiler.checks}</arg>
              <!-- path: a module of tests alone has no classes directory --><arg>-Xlint:all,-path</arg>
              <arg>-Werror</arg>
              <arg>-J${lockstep.jit}</arg>
              <arg>-J-XX:+UseSerialGC</arg>
              <arg>-J--add-exports=jdk.compiler/com.sun.tools.javac.api=ALL-UNNAMED</arg>
              <arg>-J--add-exports=jdk.compiler/com.sun.tools.javac.file=ALL-UNNAMED</arg>
              <arg>-J--add-exports=jdk.compiler/com.sun.tools.javac.main=ALL-UNNAMED</arg>
              <arg>-J--add-exports=jdk.compiler/com.sun.tools.javac.model=ALL-UNNAMED</arg>
              <arg>-J--add-exports=jdk.compiler/com.sun.tools.javac.parser=ALL-UNNAMED</arg>
              <arg>-J--add-exports=jdk.compiler/com.sun.tools.javac.processing=ALL-UNNAMED</arg>
              <arg>-J--add-exports=jdk.compiler/com.sun.tools.javac.tree=ALL-UNNAMED</arg>
              <arg>-J--add-exports=jdk.compiler/com.sun.tools.javac.util=ALL-UNNAMED</arg>
              <arg>-J--add-opens=jdk.compiler/com.sun.tools.javac.code=ALL-UNNAMED</arg>
              <arg>-J--add-opens=jdk.compiler/com.sun.tools.javac.comp=ALL-UNNAMED</arg>
            </compilerArgs>
            <annotationProcessorPaths>
              <path>
                <groupId>com.google.errorprone</groupId>
                <artifactId>error_prone_core</artifactId>
                <version>${errorprone.version}</version>
              </path>
              <path>
                <groupId>com.uber.nullaway</groupId>
                <artifactId>nullaway</artifactId>
                <version>${nullaway.version}</version>
              </path>
            </annotationProcessorPaths>
          </configuration>
        </plugin>
      </plugins>
    </pluginManagement>
    <plugins>
      <plugin>
        <!-- The lint step of ./verify formats the sources, or in CI checks their format. -->
        <groupId>com.diffplug.spotless</groupId>
        <artifactId>spotless-maven-plugin</artifactId>
        <version>3.11.0</version>
        <configuration>
          <java>
            <palantirJavaFormat>
              <version>2.103.0</version>
            </palantirJavaFormat>
            <removeUnusedImports/>
          </java>
        </configuration>
      </plugin>
      <plugin>
        <groupId>org.apache.maven.plugins</groupId>
        <artifactId>maven-toolchains-plugin</artifactId>
        <version>3.2.0</version>
        <executions>
          <execution>
            <goals>
              <goal>select-jdk-toolchain</goal>
            </goals>
            <configuration>
              <version>[25,)</version>
              <!-- By default also where Maven itself runs on such a JDK: without a toolchain the programs that the build starts would be the PATH's java. -->
              <useJdk>${toolchain.useJdk}</useJdk>
            </configuration>
          </execution>
        </executions>
      </plugin>
    </plugins>
  </build>
  <profiles>
    <profile>
      <!-- Without Error Prone, javac needs no JVM options. It then runs in Maven's JVM and warms up only once. A toolchain would force a fork. -->
      <id>unchecked</id>
      <activation>
        <jdk>[25,)</jdk>
        <property>
          <name>compiler.checks</name>
          <value>-proc:none</value>
        </property>
      </activation>
      <properties>
        <compiler.fork>false</compiler.fork>
        <toolchain.useJdk>IfMatch</toolchain.useJdk>
        <lockstep.java>${java.home}/bin/java</lockstep.java>
      </properties>
    </profile>
    <profile>
      <!-- A test that is selected by name runs whatever its tier. -->
      <id>named-test</id>
      <activation>
        <property>
          <name>test</name>
        </property>
      </activation>
      <properties>
        <excludedGroups/>
      </properties>
    </profile>
    <profile>
      <id>named-it</id>
      <activation>
        <property>
          <name>it.test</name>
        </property>
      </activation>
      <properties>
        <excludedGroups/>
      </properties>
    </profile>
    <profile>
      <!-- ./verify runs the static checks and the tests marked @CpuOnly in a second Maven process, at the same time as the other tests. -->
      <id>checks</id>
      <properties>
        <!-- Those tests run long enough to gain from C2, which compiles faster with less inlining. -->
        <lockstep.test.options>-XX:MaxInlineLevel=4 -XX:FreqInlineSize=100 -XX:InlineSmallCode=1000 ${lockstep.heap}</lockstep.test.options>
      </properties>
      <build>
        <directory>${project.basedir}/target/checks</directory>
      </build>
    </profile>
    <profile>
      <!-- The module "it" merges the results into one report. -->
      <id>coverage</id>
      <build>
        <plugins>
          <plugin>
            <groupId>org.jacoco</groupId>
            <artifactId>jacoco-maven-plugin</artifactId>
            <version>0.8.14</version>
            <configuration>
              <includes>
                <include>dev/lockstep/**</include>
              </includes>
            </configuration>
            <executions>
              <execution>
                <goals>
                  <goal>prepare-agent</goal>
                </goals>
              </execution>
            </executions>
          </plugin>
        </plugins>
      </build>
    </profile>
    <profile>
      <!-- Who builds on the modules reads their sources and comments: `./package library`. -->
      <id>library</id>
      <build>
        <plugins>
          <plugin>
            <groupId>org.apache.maven.plugins</groupId>
            <artifactId>maven-source-plugin</artifactId>
            <version>3.4.0</version>
            <executions>
              <execution>
                <goals>
                  <goal>jar-no-fork</goal>
                </goals>
              </execution>
            </executions>
          </plugin>
          <plugin>
            <groupId>org.apache.maven.plugins</groupId>
            <artifactId>maven-javadoc-plugin</artifactId>
            <version>3.12.0</version>
            <configuration>
              <quiet>true</quiet>
              <doclint>all,-missing</doclint>
              <additionalJOption>-J${lockstep.jit}</additionalJOption>
            </configuration>
            <executions>
              <execution>
                <goals>
                  <goal>jar</goal>
                </goals>
              </execution>
            </executions>
          </plugin>
        </plugins>
      </build>
    </profile>
  </profiles>
</project>
