//! The connections on which a node sends the load of a self-test to another broker.

use core::ops::RangeInclusive;
use core::time::Duration;
use std::sync::Arc;

use crate::calls::PAYLOAD_KIND;
use crate::client::{ClientError, Cluster};
use crate::protocol::messages::describe_node::{DescribeNodeRequest, DescribeNodeResponse};
use crate::protocol::{ApiKey, DecodeError, Field, Format, Message, Reader, Request, Writer};
use crate::runtime::self_test::PayloadSender;
use crate::security::connector::Connector;

/// Shorter than the command's timeout, so that a silent peer is not blamed on this node.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A request followed by bytes that the broker receives and ignores.
#[derive(Clone, Copy)]
struct PaddedRequest<'a>(DescribeNodeRequest<'a>, &'a [u8]);

impl<'a> Field<'a> for PaddedRequest<'a> {
    const BYTES_MIN: usize = DescribeNodeRequest::BYTES_MIN;

    fn read(reader: &mut Reader<'a>, format: Format) -> Result<Self, DecodeError> {
        Ok(Self(Field::read(reader, format)?, &[]))
    }

    fn write(&self, writer: &mut Writer, format: Format) {
        self.0.write(writer, format);
        writer.encoded(self.1);
    }
}

impl<'a> Message<'a> for PaddedRequest<'a> {
    const NAME: &'static str = DescribeNodeRequest::NAME;
    const VERSIONS: RangeInclusive<i16> = DescribeNodeRequest::VERSIONS;
    const FLEXIBLE_FROM: Option<i16> = DescribeNodeRequest::FLEXIBLE_FROM;
}

impl<'a> Request<'a> for PaddedRequest<'a> {
    const API: ApiKey = ApiKey::DescribeNode;
    type Response<'b> = DescribeNodeResponse<'b>;
}

/// The first send opens the connection.
pub(super) fn sender(
    node_id: i32,
    address: &str,
    connector: Option<Arc<Connector>>,
) -> Result<PayloadSender, String> {
    let peer = connector.map_or_else(|| Cluster::new(address), |it| Cluster::secured(address, it));
    let mut peer = peer.map_err(|error| error.cause())?;
    peer.set_timeout(TIMEOUT);
    let mut send = move |payload: &[u8]| {
        let request = DescribeNodeRequest { node_id, kind: PAYLOAD_KIND, ..Default::default() };
        let answer = peer.ask_any(&PaddedRequest(request, payload))?;
        let response: DescribeNodeResponse<'_> = answer.decode()?;
        match response.error_code {
            0 => Ok(()),
            code => Err(ClientError::refused("the peer refuses", code, response.error_message)),
        }
    };
    Ok(Box::new(move |payload| send(payload).map_err(|error| error.cause())))
}
