//! The questions of DescribeNode, and their spelling as names of settings in DescribeConfigs. Those
//! names are frozen: they serve the nodes and commands that predate DescribeNode.

use super::messages::describe_node::DescribeNodeRequest;

/// The query follows this prefix. The values of the response, joined, are the document.
pub const FIGURES: &str = "millstream.figures/";
pub const ID_SHORTAGE: [&str; 2] =
    ["millstream.transactional.ids.expired.early", "millstream.transactional.ids.refused"];
/// A setting of all brokers. It is null for a client that may not describe the cluster.
pub const HIDDEN_TOPICS: &str = "millstream.hidden.topics";

/// The kind of DescribeNode by which a broker passes `relayed` on to the source of a mirror. The name
/// is `MIRROR/HOST:PORT`, or `MIRROR/` for any broker. The document is the body of the response.
pub const RELAY_KIND: i8 = 105;

/// `server/figures/documents.rs` has the types of the documents.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FigureQuery {
    /// A `Status`.
    Status,
    /// A `NodeHistory` of this many minutes.
    History(u32),
    /// An `ObjectiveFigures`.
    Objectives,
    /// A `TopicLoad` for each topic, by name.
    Topics,
    /// A `TopicFigures`.
    Topic(String),
    /// A `GroupLag` for each group that the node coordinates, by id.
    Groups,
    /// A `GroupFigures`.
    Group(String),
    /// A `NodeMirrors`.
    Mirrors,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NodeQuery {
    Figures(FigureQuery),
    /// For lack of memory, how many transactional ids have `expired_early`, and how many requests
    /// for one were `refused`.
    IdShortage,
    /// The `count` of topics that the client may not describe.
    HiddenTopics,
}

impl NodeQuery {
    /// `None` if the kind is unknown, or its argument is invalid.
    pub fn of(request: &DescribeNodeRequest<'_>) -> Option<Self> {
        Some(Self::Figures(match request.kind {
            0 => FigureQuery::Status,
            1 => FigureQuery::History(request.minutes.try_into().ok()?),
            2 => FigureQuery::Objectives,
            3 => FigureQuery::Topics,
            4 => FigureQuery::Topic(request.name.to_owned()),
            5 => FigureQuery::Groups,
            6 => FigureQuery::Group(request.name.to_owned()),
            7 => return Some(Self::IdShortage),
            8 => return Some(Self::HiddenTopics),
            9 => FigureQuery::Mirrors,
            _ => return None,
        }))
    }

    pub fn request(&self, node_id: i32) -> DescribeNodeRequest<'_> {
        let (kind, name, minutes) = match self {
            Self::Figures(FigureQuery::Status) => (0, "", 0),
            Self::Figures(FigureQuery::History(minutes)) => (1, "", *minutes),
            Self::Figures(FigureQuery::Objectives) => (2, "", 0),
            Self::Figures(FigureQuery::Topics) => (3, "", 0),
            Self::Figures(FigureQuery::Topic(name)) => (4, &**name, 0),
            Self::Figures(FigureQuery::Groups) => (5, "", 0),
            Self::Figures(FigureQuery::Group(id)) => (6, &**id, 0),
            Self::IdShortage => (7, "", 0),
            Self::HiddenTopics => (8, "", 0),
            Self::Figures(FigureQuery::Mirrors) => (9, "", 0),
        };
        DescribeNodeRequest {
            node_id,
            kind,
            name,
            minutes: minutes.try_into().unwrap_or(i32::MAX),
            relayed: &[],
        }
    }
}

impl FigureQuery {
    pub fn of_setting(name: &str) -> Option<Self> {
        let text = name.strip_prefix(FIGURES)?;
        Some(match text.split_once('/').unwrap_or((text, "")) {
            ("status", "") => Self::Status,
            ("history", minutes) => Self::History(minutes.parse().ok()?),
            ("objectives", "") => Self::Objectives,
            ("topics", "") => Self::Topics,
            ("topic", name) => Self::Topic(name.to_owned()),
            ("groups", "") => Self::Groups,
            ("group", id) => Self::Group(id.to_owned()),
            _ => return None,
        })
    }

    pub fn setting(&self) -> String {
        match self {
            Self::Status => format!("{FIGURES}status"),
            Self::History(minutes) => format!("{FIGURES}history/{minutes}"),
            Self::Objectives => format!("{FIGURES}objectives"),
            Self::Topics => format!("{FIGURES}topics"),
            Self::Topic(name) => format!("{FIGURES}topic/{name}"),
            Self::Groups => format!("{FIGURES}groups"),
            Self::Group(id) => format!("{FIGURES}group/{id}"),
            // No node answers this name, since every release with mirrors has DescribeNode.
            Self::Mirrors => format!("{FIGURES}mirrors"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_keeps_its_number_and_its_released_name() {
        let names =
            ["status", "history/5", "objectives", "topics", "topic/a/b", "groups", "group/a/b"];
        for kind in 0..9 {
            let request =
                DescribeNodeRequest { node_id: 1, kind, name: "a/b", minutes: 5, relayed: &[] };
            let query = NodeQuery::of(&request).unwrap();
            assert_eq!(NodeQuery::of(&query.request(1)).as_ref(), Some(&query));
            if let NodeQuery::Figures(query) = query {
                assert_eq!(query.setting(), format!("millstream.figures/{}", names[kind as usize]));
                assert_eq!(FigureQuery::of_setting(&query.setting()), Some(query));
            }
        }
    }
}
