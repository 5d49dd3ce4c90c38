<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
         xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 http://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>

  <groupId>tercet</groupId>
  <artifactId>tercet-flink</artifactId>
  <version>0.6.0</version>
  <description>A source of Apache Flink for the journals of Tercet</description>
  <licenses>
    <license><name>MIT OR Apache-2.0</name></license>
  </licenses>

  <properties>
    <project.build.sourceEncoding>UTF-8</project.build.sourceEncoding>
    <maven.compiler.release>11</maven.compiler.release>
    <flink.version>2.3.0</flink.version>
    <surefire.version>2.22.2</surefire.version>
    <shaded>tercet.flink.shaded</shaded>
  </properties>

  <dependencies>
    <dependency>
      <groupId>tercet</groupId>
      <artifactId>tercet-client</artifactId>
      <version>${project.version}</version>
    </dependency>
  </dependencies>

  <build>
    <plugins>
      <plugin>
        <artifactId>maven-resources-plugin</artifactId>
        <version>3.3.0</version>
      </plugin>
      <plugin>
        <artifactId>maven-compiler-plugin</artifactId>
        <version>3.10.1</version>
      </plugin>
      <plugin>
        <artifactId>maven-surefire-plugin</artifactId>
        <version>${surefire.version}</version>
      </plugin>
      <plugin>
        <artifactId>maven-jar-plugin</artifactId>
        <version>3.3.0</version>
      </plugin>
      <!-- Every class of the jar lies below tercet.flink, so a job may have any gRPC, protobuf, Netty or Tercet client of its own. -->
      <plugin>
        <artifactId>maven-shade-plugin</artifactId>
        <version>3.4.1</version>
        <executions>
          <execution>
            <goals><goal>shade</goal></goals>
            <configuration>
              <dependencyReducedPomLocation>${project.build.directory}/reduced-pom.xml</dependencyReducedPomLocation>
              <artifactSet>
                <includes>
                  <include>tercet:*</include>
                  <include>com.google.code.gson:*</include>
                  <include>com.google.guava:*</include>
                  <include>com.google.protobuf:*</include>
                  <include>io.grpc:*</include>
                  <include>io.netty:*</include>
                  <include>io.perfmark:*</include>
                  <include>org.jctools:*</include>
                </includes>
                <!-- Its native library would keep every job's classes and buffers in the TaskManager. -->
                <excludes><exclude>io.netty:netty-tcnative*</exclude></excludes>
              </artifactSet>
              <!-- The dots at the end keep strings such as the errors' domain "tercet.v1" as they are. -->
              <relocations>
                <relocation><pattern>com.google.</pattern><shadedPattern>${shaded}.com.google.</shadedPattern></relocation>
                <relocation><pattern>io.grpc.</pattern><shadedPattern>${shaded}.io.grpc.</shadedPattern></relocation>
                <relocation><pattern>io.netty.</pattern><shadedPattern>${shaded}.io.netty.</shadedPattern></relocation>
                <relocation><pattern>io.perfmark.</pattern><shadedPattern>${shaded}.io.perfmark.</shadedPattern></relocation>
                <relocation><pattern>org.jctools.</pattern><shadedPattern>${shaded}.org.jctools.</shadedPattern></relocation>
                <relocation><pattern>tercet.client.</pattern><shadedPattern>${shaded}.tercet.client.</shadedPattern></relocation>
                <relocation><pattern>tercet.internal.</pattern><shadedPattern>${shaded}.tercet.internal.</shadedPattern></relocation>
                <relocation><pattern>tercet.v1.</pattern><shadedPattern>${shaded}.tercet.v1.</shadedPattern></relocation>
              </relocations>
              <filters>
                <filter>
                  <artifact>*:*</artifact>
                  <excludes>
                    <exclude>**/*.proto</exclude>
                    <exclude>**/module-info.class</exclude>
                    <exclude>META-INF/native-image/**</exclude>
                  </excludes>
                </filter>
              </filters>
              <transformers>
                <transformer implementation="org.apache.maven.plugins.shade.resource.ServicesResourceTransformer"/>
              </transformers>
            </configuration>
          </execution>
        </executions>
      </plugin>
    </plugins>
  </build>

  <profiles>
    <profile>
      <id>flink-from-central</id>
      <activation><property><name>!flink.home</name></property></activation>
      <dependencies>
        <dependency>
          <groupId>org.apache.flink</groupId>
          <artifactId>flink-runtime</artifactId>
          <version>${flink.version}</version>
          <scope>provided</scope>
        </dependency>
      </dependencies>
    </profile>
    <profile>
      <id>installed-flink</id>
      <activation><property><name>flink.home</name></property></activation>
      <dependencies>
        <dependency>
          <groupId>org.apache.flink</groupId>
          <artifactId>flink-dist</artifactId>
          <version>${flink.version}</version>
          <scope>system</scope>
          <systemPath>${flink.home}/lib/flink-dist-${flink.version}.jar</systemPath>
        </dependency>
      </dependencies>
    </profile>
    <profile>
      <id>debian</id>
      <properties><surefire.version>2.22.3</surefire.version></properties>
    </profile>
  </profiles>
</project>
