<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
    <modelVersion>4.0.0</modelVersion>

    <parent>
        <groupId>io.wardlock</groupId>
        <artifactId>wardlock-parent</artifactId>
        <version>0.7.0</version>
    </parent>

    <artifactId>wardlock-shedlock</artifactId>
    <name>Wardlock provider for ShedLock</name>

    <dependencies>
        <dependency>
            <groupId>io.wardlock</groupId>
            <artifactId>wardlock-client</artifactId>
            <version>${project.version}</version>
        </dependency>
        <dependency>
            <groupId>net.javacrumbs.shedlock</groupId>
            <artifactId>shedlock-core</artifactId>
            <version>${shedlock.version}</version>
        </dependency>
        <!-- ShedLock's module needs these annotations at compile time. -->
        <dependency>
            <groupId>org.jspecify</groupId>
            <artifactId>jspecify</artifactId>
            <version>1.0.1</version>
            <scope>provided</scope>
        </dependency>
    </dependencies>
</project>
