<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>dev.lockstep</groupId>
    <artifactId>lockstep-parent</artifactId>
    <version>0.2.0-SNAPSHOT</version>
  </parent>
  <artifactId>cli</artifactId>
  <description>The command line: the program.</description>

  <properties>
    <lockstep.training.skip>false</lockstep.training.skip>
  </properties>

  <dependencies>
    <dependency>
      <groupId>dev.lockstep</groupId>
      <artifactId>colo-vm</artifactId>
    </dependency>
    <dependency>
      <groupId>dev.lockstep</groupId>
      <artifactId>repagent</artifactId>
    </dependency>
    <dependency>
      <groupId>dev.lockstep</groupId>
      <artifactId>backup</artifactId>
    </dependency>
    <dependency>
      <groupId>dev.lockstep</groupId>
      <artifactId>cluster</artifactId>
    </dependency>
    <dependency>
      <groupId>org.slf4j</groupId>
      <artifactId>slf4j-api</artifactId>
    </dependency>
    <dependency>
      <groupId>info.picocli</groupId>
      <artifactId>picocli</artifactId>
    </dependency>
  </dependencies>
  <build>
    <finalName>lockstep</finalName>
    <plugins>
      <plugin>
        <!-- The program is a directory: target/lib holds every jar it runs with. -->
        <groupId>org.apache.maven.plugins</groupId>
        <artifactId>maven-dependency-plugin</artifactId>
        <executions>
          <execution>
            <phase>package</phase>
            <goals>
              <goal>copy-dependencies</goal>
            </goals>
            <configuration>
              <includeScope>runtime</includeScope>
              <outputDirectory>${project.build.directory}/lib</outputDirectory>
              <overWriteSnapshots>true</overWriteSnapshots>
            </configuration>
          </execution>
          <execution>
            <!-- Netty would otherwise unpack its native library into a temporary file at each start. -->
            <id>native</id>
            <phase>package</phase>
            <goals>
              <goal>unpack-dependencies</goal>
            </goals>
            <configuration>
              <includeArtifactIds>netty-transport-native-epoll</includeArtifactIds>
              <includes>META-INF/native/*.so</includes>
              <outputDirectory>${project.build.directory}/native</outputDirectory>
            </configuration>
          </execution>
        </executions>
      </plugin>
      <plugin>
        <groupId>org.codehaus.mojo</groupId>
        <artifactId>exec-maven-plugin</artifactId>
        <executions>
          <execution>
            <id>record-commit</id>
            <phase>prepare-package</phase>
            <goals>
              <goal>exec</goal>
            </goals>
            <configuration>
              <executable>bash</executable>
              <commandlineArgs>"${project.basedir}/src/build/record-commit" "${project.build.outputDirectory}/META-INF/lockstep-commit"</commandlineArgs>
            </configuration>
          </execution>
          <execution>
            <id>upgrade</id>
            <phase>package</phase>
            <goals>
              <goal>exec</goal>
            </goals>
            <configuration>
              <executable>${lockstep.java}</executable>
              <commandlineArgs>-XX:TieredStopAtLevel=1 "${project.basedir}/src/build/java/dev/lockstep/build/CacheableJars.java" "${project.build.directory}/lib"</commandlineArgs>
            </configuration>
          </execution>
          <execution>
            <!-- The program starts twice as fast with caches of what a rehearsal has loaded and linked. Without them it only starts slower. -->
            <id>rehearse</id>
            <phase>package</phase>
            <goals>
              <goal>exec</goal>
            </goals>
            <configuration>
              <executable>${lockstep.java}</executable>
              <commandlineArgs>-XX:TieredStopAtLevel=1 "${project.basedir}/src/build/java/dev/lockstep/build/StartCaches.java" "${project.basedir}"</commandlineArgs>
              <skip>${lockstep.training.skip}</skip>
              <successCodes>
                <successCode>0</successCode>
                <!-- This machine cannot make every cache. -->
                <successCode>3</successCode>
              </successCodes>
            </configuration>
          </execution>
        </executions>
      </plugin>
      <plugin>
        <groupId>org.apache.maven.plugins</groupId>
        <artifactId>maven-antrun-plugin</artifactId>
        <executions>
          <execution>
            <!-- A jar of another version, left by an earlier build, would be on the class path too. The caches belong to the old jars. -->
            <id>empty-lib</id>
            <phase>prepare-package</phase>
            <goals>
              <goal>run</goal>
            </goals>
            <configuration>
              <target>
                <!-- This also stops a training in the background, which may add a file during the first attempt. -->
                <delete dir="${project.build.directory}/start" quiet="true" />
                <delete dir="${project.build.directory}/start" />
                <delete dir="${project.build.directory}/lib" />
              </target>
            </configuration>
          </execution>
          <execution>
            <!-- The launcher rebuilds when a source is newer than this stamp. -->
            <phase>package</phase>
            <goals>
              <goal>run</goal>
            </goals>
            <configuration>
              <target xmlns:if="ant:if">
                <touch file="${project.build.directory}/start/pending" mkdirs="true" if:true="${lockstep.training.skip}" />
                <touch file="${project.build.directory}/built.stamp" />
              </target>
            </configuration>
          </execution>
        </executions>
      </plugin>
    </plugins>
  </build>
  <profiles>
    <profile>
      <!-- Omits the start-up caches. The launcher's next start finds target/start/pending, and trains them in the background. -->
      <id>no-caches</id>
      <activation>
        <property>
          <name>lockstep.caches</name>
          <value>false</value>
        </property>
      </activation>
      <properties>
        <lockstep.training.skip>true</lockstep.training.skip>
      </properties>
    </profile>
    <profile>
      <!-- What is built without tests must not ask for those of another module. -->
      <id>tests</id>
      <activation>
        <property>
          <name>!maven.test.skip</name>
        </property>
      </activation>
      <dependencies>
        <dependency>
          <groupId>dev.lockstep</groupId>
          <artifactId>block-core</artifactId>
          <type>test-jar</type>
          <scope>test</scope>
        </dependency>
      </dependencies>
    </profile>
  </profiles>
</project>
