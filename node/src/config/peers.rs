//! The list of a cluster's nodes.

use std::{collections::BTreeMap, fmt, str::FromStr};

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{self, MapAccess, Visitor},
};
use wardlock_placement::NodeId;

/// Every node of the cluster with its QUIC address. The file has a table, `1 = "host:port"`. The flag and the
/// environment have a list, `1=host:port,2=host:port`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Peers(pub BTreeMap<NodeId, String>);

impl FromStr for Peers {
    type Err = String;

    fn from_str(text: &str) -> Result<Peers, String> {
        let mut peers = BTreeMap::new();
        for part in text.split(',').map(str::trim) {
            let (node, address) = part.split_once('=').ok_or_else(|| format!("{part:?} is not NODE=HOST:PORT"))?;
            insert(&mut peers, node.trim(), address.trim())?;
        }
        Ok(Peers(peers))
    }
}

impl<'de> Deserialize<'de> for Peers {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Peers, D::Error> {
        from.deserialize_map(PeersTable)
    }
}

struct PeersTable;

impl<'de> Visitor<'de> for PeersTable {
    type Value = Peers;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#"a table: the line [peers], then lines such as 1 = "wl1.example.net:7401""#)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut table: A) -> Result<Peers, A::Error> {
        let mut peers = BTreeMap::new();
        // TOML and JSON have only strings as keys.
        while let Some(node) = table.next_key::<String>()? {
            if node.parse::<NodeId>().is_err() {
                // A setting that is appended to the file ends up in its last table.
                let why = format!("{node:?} is not a node number; if it is a setting, move it above the line [peers]");
                return Err(de::Error::custom(why));
            }
            insert(&mut peers, &node, &table.next_value::<String>()?).map_err(de::Error::custom)?;
        }
        Ok(Peers(peers))
    }
}

fn insert(peers: &mut BTreeMap<NodeId, String>, node: &str, address: &str) -> Result<(), String> {
    let id: NodeId = node.parse().map_err(|_| format!("peers: {node:?} is not a node number"))?;
    if peers.insert(id, address.to_owned()).is_some() {
        return Err(format!("peers: node {id} is listed twice"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_parsed_and_the_error_names_the_mistake() {
        let peers: Peers = "1=a:7401, 2=[::1]:7402".parse().unwrap();
        assert_eq!(peers.0[&NodeId(2)], "[::1]:7402");
        assert!("1".parse::<Peers>().unwrap_err().contains("NODE=HOST:PORT"));
        assert!("x=a:1".parse::<Peers>().unwrap_err().contains("\"x\""));
        assert!("1=a:1,1=b:1".parse::<Peers>().unwrap_err().contains("twice"));
    }
}
